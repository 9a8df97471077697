package example;

import jakarta.persistence.EntityManager;
import java.util.Objects;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** Calls the pages' services as applications do, for integrations/tests/test_spring_pages.py. */
@RestController
public class Callers {
    @Autowired BeanFactory beans;
    @Autowired EntityManager entityManager;
    @Autowired Jobs jobs;

    @PostMapping("/plain/{service}")
    public String debit(@PathVariable String service) throws ReflectiveOperationException {
        Object bean = beans.getBean(Class.forName("example." + service));
        bean.getClass().getMethod("debit", long.class, long.class).invoke(bean, 7, 10);
        return "done";
    }

    @PostMapping("/after-read/{service}")
    public String debitAfterRead(@PathVariable String service) throws ReflectiveOperationException {
        Objects.requireNonNull(entityManager.find(Account.class, 7L));
        return debit(service);
    }

    @PostMapping("/in-transaction/{service}")
    @Transactional
    public String debitInTransaction(@PathVariable String service)
            throws ReflectiveOperationException {
        return debit(service);
    }

    @PostMapping("/mono")
    public String countHoldersDuringMono() {
        return jobs.countHolders().block().toString();
    }

    @ExceptionHandler
    public String describe(Exception error) {
        return NestedExceptionUtils.getMostSpecificCause(error).toString();
    }
}
