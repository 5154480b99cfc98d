package tenure.spring;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Configuration;
import org.springframework.integration.channel.NullChannel;
import org.springframework.integration.config.EnableIntegration;
import org.springframework.integration.endpoint.SourcePollingChannelAdapter;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.scheduling.Trigger;
import org.springframework.scheduling.support.CronTrigger;
import tenure.Options;
import tenure.Tenure;

/** One replica of an application for the plug-in cases; see clients/conformance/README.md. */
@Configuration(proxyBeanMethods = false)
@EnableIntegration
class Replica {
    public static void main(String[] args) {
        Duration lease = Duration.ofSeconds(4);
        var candidate =
                new DefaultCandidate("replica-" + ProcessHandle.current().pid(), "job");
        var initiator = new TenureLeaderInitiator(
                Tenure.client(), candidate, Options.defaults().ttl(lease).hang(lease));
        var context = application(initiator, "job", new CronTrigger("*/2 * * * * *"), () -> {
            long tick = System.currentTimeMillis();
            System.out.println("begin " + tick + " " + tick);
            // Ignores interrupts, as JDBC does.
            new CompletableFuture<>()
                    .completeOnTimeout(0, 500, TimeUnit.MILLISECONDS)
                    .join();
            System.out.println("end " + tick + " " + System.currentTimeMillis());
        });
        context.registerShutdownHook();
        context.refresh();
        System.out.println("started 0 " + System.currentTimeMillis());
    }

    /** An application, not refreshed yet, with a poller that only the leader of the role runs. */
    static AnnotationConfigApplicationContext application(
            TenureLeaderInitiator initiator, String role, Trigger trigger, Runnable step) {
        var poller = new SourcePollingChannelAdapter();
        poller.setSource(() -> {
            step.run();
            return null;
        });
        poller.setOutputChannel(new NullChannel());
        poller.setTrigger(trigger);
        poller.setAdviceChain(List.of(initiator.pollerAdvice()));
        poller.setRole(role);
        poller.setAutoStartup(false);
        var context = new AnnotationConfigApplicationContext();
        context.register(Replica.class);
        context.registerBean(SourcePollingChannelAdapter.class, () -> poller);
        context.registerBean(TenureLeaderInitiator.class, () -> initiator);
        return context;
    }
}
