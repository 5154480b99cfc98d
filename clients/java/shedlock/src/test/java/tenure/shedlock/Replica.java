package tenure.shedlock;

import java.time.Duration;
import java.util.concurrent.locks.LockSupport;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Configuration;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import tenure.Options;
import tenure.Tenure;

/** One replica of an application for the plug-in cases; see clients/conformance/README.md. */
@Configuration(proxyBeanMethods = false)
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "4s")
class Replica {
    /** Noted before the lock is taken, which can take longer than a period. */
    private static volatile long tick;

    public static void main(String[] args) {
        Duration lease = Duration.ofSeconds(4);
        var provider = new TenureLockProvider(
                Tenure.client(), Options.defaults().ttl(lease).hang(lease));
        var context = new AnnotationConfigApplicationContext();
        context.registerBean(LockProvider.class, () -> configuration -> {
            tick = System.currentTimeMillis();
            return provider.lock(configuration);
        });
        context.register(Replica.class, Job.class);
        context.registerShutdownHook();
        context.refresh();
        System.out.println("started 0 " + System.currentTimeMillis());
    }

    static class Job {
        @Scheduled(cron = "*/2 * * * * *")
        @SchedulerLock(name = "job", lockAtLeastFor = "1900ms")
        public void run() {
            System.out.println("begin " + tick + " " + System.currentTimeMillis());
            LockSupport.parkNanos(500_000_000);
            System.out.println("end " + tick + " " + System.currentTimeMillis());
        }
    }
}
