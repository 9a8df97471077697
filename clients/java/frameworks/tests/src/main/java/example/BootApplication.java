package example;

import io.github.ticketingproject.shedlock.TicketingLockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

@SpringBootApplication
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "2s")
public class BootApplication {
    @Scheduled(fixedDelay = 50)
    @SchedulerLock(name = "report")
    public void report() {
        Job.run(TicketingLockProvider.currentTicket().token());
    }

    public static void main(String[] arguments) {
        SpringApplication.run(BootApplication.class, arguments);
    }
}
