package example;

import static org.junit.jupiter.api.Assertions.assertEquals;

import jakarta.persistence.EntityManager;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;

/** Uses the fake client of the page's test for the pages' services. */
class AccountsTest extends MainTest {
    @Autowired Accounts accounts;
    @Autowired RegistryAccounts registryAccounts;
    @Autowired EntityManager entityManager;

    @Test
    void bothServicesDebit() throws InterruptedException {
        accounts.debit(7, 10);
        registryAccounts.debit(7, 10);
        assertEquals(80, entityManager.find(Account.class, 7L).balance);
    }
}
