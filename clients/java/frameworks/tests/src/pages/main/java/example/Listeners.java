package example;

import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.stereotype.Component;
import org.springframework.transaction.event.TransactionalEventListener;

/** Calls the page's service after another transaction has committed. */
@Component
@EnableAsync
public class Listeners {
    public record Ordered(String listener) {}

    @Autowired Accounts accounts;

    @TransactionalEventListener(condition = "#a0.listener == 'plain'")
    public void debit(Ordered event) throws InterruptedException {
        accounts.debit(7, 10);
    }

    @Async
    @TransactionalEventListener(condition = "#a0.listener == 'async'")
    public void debitOnAnotherThread(Ordered event) throws InterruptedException {
        accounts.debit(7, 10);
    }
}
