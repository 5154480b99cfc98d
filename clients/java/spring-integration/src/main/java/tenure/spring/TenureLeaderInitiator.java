package tenure.spring;

import java.lang.System.Logger.Level;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.ApplicationEventPublisherAware;
import org.springframework.context.SmartLifecycle;
import org.springframework.integration.leader.Candidate;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.leader.event.DefaultLeaderEventPublisher;
import tenure.Campaign;
import tenure.Client;
import tenure.Leadership;
import tenure.Options;
import tenure.Tenure;

/**
 * Contends for a {@link Candidate}'s role while the application context runs.
 *
 * <p>For each run it calls {@code onGranted}, publishes {@code OnGrantedEvent}, and later calls {@code onRevoked} and
 * publishes {@code OnRevokedEvent}, all on one thread. Leadership is released only after the last of them has returned.
 */
public final class TenureLeaderInitiator implements SmartLifecycle, ApplicationEventPublisherAware {
    private static final System.Logger LOG = System.getLogger("tenure");
    private static final long PAUSE_AFTER_ERROR_MILLIS = 2_000;

    private final Context context = new RoleContext();
    private final Client client;
    private final Candidate candidate;
    private final Options options;
    private volatile DefaultLeaderEventPublisher events = new DefaultLeaderEventPublisher();
    private volatile Leadership leadership;
    private volatile boolean revoking;
    private volatile Run run;
    private volatile boolean autoStartup = true;
    /** As Spring's own initiators: after what it starts has been set up, and stopped before that. */
    private volatile int phase = Integer.MAX_VALUE - 1000;

    /** The time from {@code start} to {@code stop}. */
    private record Run(Campaign campaign, CountDownLatch stopped) {}

    /** For a role of which only the events matter, at the ports that {@code TENURE_HTTP} names. */
    public TenureLeaderInitiator(String role) {
        this(Tenure.client(), new DefaultCandidate(Tenure.campaign(role).id(), role), Options.defaults());
    }

    /** The candidate's role is the election, and its id the one under which it contends. */
    public TenureLeaderInitiator(Client client, Candidate candidate, Options options) {
        this.client = Objects.requireNonNull(client, "client");
        this.candidate = candidate;
        this.options = options.id(candidate.getId());
    }

    /** The context that the candidate and the events get. Its {@code isLeader} reads the clock. */
    public Context getContext() {
        return context;
    }

    /** The leadership, for its token: from before {@code onGranted} until after {@code OnRevokedEvent}. */
    public Optional<Leadership> getLeadership() {
        return Optional.ofNullable(leadership);
    }

    @Override
    public void setApplicationEventPublisher(ApplicationEventPublisher publisher) {
        events = new DefaultLeaderEventPublisher(publisher);
    }

    @Override
    public boolean isAutoStartup() {
        return autoStartup;
    }

    /** Whether it starts with the application context, which is the default. */
    public void setAutoStartup(boolean autoStartup) {
        this.autoStartup = autoStartup;
    }

    @Override
    public int getPhase() {
        return phase;
    }

    /** When it starts and stops among the other beans. */
    public void setPhase(int phase) {
        this.phase = phase;
    }

    @Override
    public boolean isRunning() {
        Run present = run;
        return present != null && present.stopped().getCount() > 0;
    }

    @Override
    public synchronized void start() {
        if (isRunning()) {
            return;
        }
        Run former = run;
        var next = new Run(client.campaign(candidate.getRole(), options), new CountDownLatch(1));
        run = next;
        // No daemon: an application that has nothing to do but to wait for its turn must stay alive.
        var thread = new Thread(() -> contend(former, next), "tenure-initiator-" + candidate.getRole());
        thread.setDaemon(false);
        thread.start();
    }

    /** Returns when leadership is revoked and released, unless a callback has called it. */
    @Override
    public void stop() {
        Run present = run;
        if (present != null) {
            present.stopped().countDown();
            present.campaign().close();
        }
    }

    private void contend(Run former, Run present) {
        if (former != null) {
            former.campaign().close(); // Its callbacks may still run.
        }
        try {
            // Nobody waits for this thread: to give up after an error would leave the role unfilled.
            do {
                try {
                    present.campaign().lead(this::serve);
                } catch (RuntimeException | Error e) {
                    report(e);
                }
            } while (!present.stopped().await(PAUSE_AFTER_ERROR_MILLIS, TimeUnit.MILLISECONDS));
        } catch (InterruptedException e) {
            present.stopped().countDown();
        }
    }

    private void report(Throwable error) {
        LOG.log(Level.ERROR, "cannot lead " + candidate.getRole() + "; trying again", error);
        try {
            events.publishOnFailedToAcquire(this, context, candidate.getRole());
        } catch (RuntimeException e) {
            LOG.log(Level.WARNING, "a listener of " + candidate.getRole() + " has failed", e);
        }
    }

    private void serve(Leadership given) throws InterruptedException {
        leadership = given;
        revoking = false;
        try {
            candidate.onGranted(context);
            if (given.check()) {
                events.publishOnGranted(this, context, candidate.getRole());
            }
            // The check finds an interrupt that a callback has swallowed.
            while (given.check()) {
                Thread.sleep(Long.MAX_VALUE);
            }
        } finally {
            revoke();
        }
    }

    private void revoke() {
        revoking = true;
        // A body gets one interrupt. Unless onGranted has failed, that is past, and the callbacks wait undisturbed.
        Thread.interrupted();
        try {
            candidate.onRevoked(context);
        } finally {
            try {
                events.publishOnRevoked(this, context, candidate.getRole());
            } finally {
                leadership = null;
            }
        }
    }

    private final class RoleContext implements Context {
        @Override
        public boolean isLeader() {
            return !revoking && getLeadership().map(Leadership::check).orElse(false);
        }

        @Override
        public void yield() {
            getLeadership().ifPresent(Leadership::handOver);
        }

        @Override
        public String getRole() {
            return candidate.getRole();
        }

        @Override
        public String toString() {
            return "TenureContext[role=" + getRole() + ", id=" + candidate.getId() + "]";
        }
    }
}
