package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.ticketingproject.support.Acquiring;
import io.github.ticketingproject.testing.FakeClient;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.Test;

class SpringAcquiringTest {
    /** An answer that is read only after a stall, which makes the first wait time out late. */
    private static final class Unread extends CompletableFuture<String> {
        private boolean hasStalled;

        @Override
        public String get(long timeout, TimeUnit unit)
                throws InterruptedException, TimeoutException {
            if (hasStalled) {
                return "answer";
            }
            hasStalled = true;
            Thread.sleep(1_000);
            throw new TimeoutException();
        }
    }

    private static Acquiring call() {
        return new Acquiring(new FakeClient(), Duration.ofMillis(1));
    }

    /** REQ-HOST-STALL */
    @Test
    void aLockAllowsForAStallButATickDoesNot() throws Exception {
        assertEquals("answer", call().excusingStall().answer(new Unread()));
        assertThrows(TicketingException.class, () -> call().answer(new Unread()));
    }
}
