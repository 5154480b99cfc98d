import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Configuration;
import org.springframework.integration.channel.NullChannel;
import org.springframework.integration.config.EnableIntegration;
import org.springframework.integration.endpoint.SourcePollingChannelAdapter;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;
import org.springframework.scheduling.support.CronTrigger;
import tenure.shedlock.TenureLockProvider;
import tenure.spring.TenureLeaderInitiator;

/** The application of the fault table, for ShedLock and Spring Integration. It also compiles with the last release. */
@Configuration(proxyBeanMethods = false)
@EnableIntegration
public class App {
    record Task(String name, int period, int millis) {
        CronTrigger trigger() {
            return new CronTrigger("*/" + period + " * * * * *");
        }

        void run(Instant tick) {
            System.out.println("begin " + name + " " + tick.toEpochMilli());
            new CompletableFuture<>().completeOnTimeout(0, millis, TimeUnit.MILLISECONDS).join();
            System.out.println("end " + name + " " + tick.toEpochMilli());
        }
    }

    static final List<Task> TASKS = List.of(new Task("short", 2, 300), new Task("long", 10, 6000));

    public static void main(String[] args) throws Exception {
        var context = new AnnotationConfigApplicationContext();
        var scheduler = new ThreadPoolTaskScheduler();
        scheduler.setPoolSize(TASKS.size());
        context.registerBean("taskScheduler", ThreadPoolTaskScheduler.class, () -> scheduler);
        context.registerShutdownHook();
        if (args[0].equals("spring")) {
            addPollers(context);
            context.refresh();
        } else {
            context.refresh();
            addLockedTasks(scheduler);
        }
        System.out.println("started");
    }

    static void addPollers(AnnotationConfigApplicationContext context) {
        var initiator = new TenureLeaderInitiator("app");
        context.register(App.class);
        context.registerBean(TenureLeaderInitiator.class, () -> initiator);
        for (Task task : TASKS) {
            var poller = new SourcePollingChannelAdapter();
            poller.setSource(() -> {
                task.run(Instant.now());
                return null;
            });
            poller.setOutputChannel(new NullChannel());
            poller.setTrigger(task.trigger());
            poller.setAdviceChain(List.of(initiator.pollerAdvice()));
            poller.setRole("app");
            poller.setAutoStartup(false);
            context.registerBean(task.name, SourcePollingChannelAdapter.class, () -> poller);
        }
    }

    static void addLockedTasks(ThreadPoolTaskScheduler scheduler) throws Exception {
        var provider = new TenureLockProvider();
        var executor = new DefaultLockingTaskExecutor(provider);
        for (Task task : TASKS) {
            for (var method : TenureLockProvider.class.getMethods()) {
                if (method.getName().equals("expectEvery")) {
                    method.invoke(provider, task.name, Duration.ofMinutes(1));
                }
            }
            Runnable locked = () -> {
                Instant now = Instant.now();
                long period = task.period * 1000L;
                // Until just before the next tick, so that a replica that wakes up late is kept out.
                var atLeast = Duration.ofMillis(Math.max(0, period - 100 - now.toEpochMilli() % period));
                var lock = new LockConfiguration(now, task.name, Duration.ofMinutes(10), atLeast);
                executor.executeWithLock((Runnable) () -> task.run(now), lock);
            };
            scheduler.schedule(locked, task.trigger());
        }
    }
}
