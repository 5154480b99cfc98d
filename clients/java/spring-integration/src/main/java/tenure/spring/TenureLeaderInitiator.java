package tenure.spring;

import java.lang.System.Logger.Level;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.ApplicationEventPublisherAware;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.support.AbstractApplicationContext;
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
 * publishes {@code OnRevokedEvent}, all on one thread. Leadership is released only after the last of them has returned,
 * and after the polls that {@link #pollerAdvice} guards.
 */
public final class TenureLeaderInitiator implements SmartLifecycle, ApplicationEventPublisherAware {
    private static final System.Logger LOG = System.getLogger("tenure");
    private static final long RETRY_DELAY_MILLIS = 2_000;

    private final Context context = new RoleContext();
    /** The polls in progress, each with its thread. */
    private final List<Poll> polls = new CopyOnWriteArrayList<>();

    private final Client client;
    private final Candidate candidate;
    private final Options options;
    private volatile DefaultLeaderEventPublisher events = new DefaultLeaderEventPublisher();
    private volatile Leadership leadership;
    private volatile Thread callbackThread;
    private volatile boolean revoking;
    private volatile boolean publishFailedEvents;
    private volatile Run run;
    private volatile boolean autoStartup = true;
    /** As Spring's own initiators: after what it starts has been set up, and stopped before that. */
    private volatile int phase = Integer.MAX_VALUE - 1000;

    /** The time from {@code start} to {@code stop}. */
    private record Run(Campaign campaign, CountDownLatch stopped) {}

    private record Poll(Thread thread, CompletableFuture<Void> ended) {}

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

    /**
     * An advice for the pollers of this role. Stopping a poller does not wait for its current poll, so without this
     * advice that poll can overlap with the next leader's. With it, a poll starts only while this instance leads, and
     * the release waits for it.
     */
    public MethodInterceptor pollerAdvice() {
        return invocation -> {
            // Registered before the check: a revocation either sees this poll, or this poll sees the revocation.
            var poll = new Poll(Thread.currentThread(), new CompletableFuture<>());
            polls.add(poll);
            try {
                if (context.isLeader()) {
                    return invocation.proceed();
                }
                LOG.log(Level.INFO, "skipping a poll: this instance does not lead " + candidate.getRole());
                return null;
            } finally {
                polls.remove(poll);
                poll.ended().complete(null);
            }
        };
    }

    /** Whether {@code OnFailedToAcquireMutexEvent} is also published every 2 s while waiting; false by default. */
    public void setPublishFailedEvents(boolean publishFailedEvents) {
        this.publishFailedEvents = publishFailedEvents;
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
        Run current = run;
        return current != null && current.stopped().getCount() > 0;
    }

    @Override
    public synchronized void start() {
        if (isRunning()) {
            return;
        }
        Run previous = run;
        var next = new Run(client.campaign(candidate.getRole(), options), new CountDownLatch(1));
        run = next;
        // No daemon: an application that has nothing to do but to wait for its turn must stay alive.
        var thread = new Thread(() -> contend(previous, next), "tenure-initiator-" + candidate.getRole());
        thread.setDaemon(false);
        thread.start();
    }

    /** Returns when leadership is revoked and released, unless a callback or a poll has called it. */
    @Override
    public void stop() {
        Thread caller = Thread.currentThread();
        var stopped = new CompletableFuture<Void>();
        stop(() -> stopped.complete(null));
        if (caller != callbackThread && polls.stream().noneMatch(poll -> poll.thread() == caller)) {
            stopped.join();
        }
    }

    /** Does not block, so that Spring's timeout for the shutdown phase applies. */
    @Override
    public void stop(Runnable callback) {
        Run current = run;
        if (current == null) {
            callback.run();
            return;
        }
        current.stopped().countDown();
        var closer = new Thread(current.campaign()::close, "tenure-initiator-close");
        var waiter = new Thread(() -> awaitThenRun(closer, callback), "tenure-initiator-stop");
        for (Thread thread : List.of(closer, waiter)) {
            thread.setDaemon(true);
            thread.start();
        }
    }

    private void awaitThenRun(Thread closer, Runnable callback) {
        try {
            do {
                closer.join(100);
            } while (closer.isAlive()
                    && !isClosingContext(callbackThread)
                    && polls.stream().map(Poll::thread).noneMatch(TenureLeaderInitiator::isClosingContext));
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } finally {
            callback.run();
        }
    }

    /** Such a thread waits for the shutdown, which would otherwise wait for it until the phase times out. */
    private static boolean isClosingContext(Thread thread) {
        return thread != null
                && Arrays.stream(thread.getStackTrace())
                        .anyMatch(frame -> frame.getMethodName().equals("close")
                                && frame.getClassName().equals(AbstractApplicationContext.class.getName()));
    }

    private void contend(Run previous, Run current) {
        if (previous != null) {
            previous.campaign().close(); // Its callbacks may still run.
        }
        try {
            // Nobody waits for this thread: to give up after an error would leave the role unfilled.
            do {
                try {
                    awaitEnd(current.campaign().start(this::whileLeading));
                } catch (ExecutionException | RuntimeException e) {
                    LOG.log(Level.ERROR, "cannot lead " + candidate.getRole() + "; retrying", e);
                    publishFailure();
                }
            } while (!current.stopped().await(RETRY_DELAY_MILLIS, TimeUnit.MILLISECONDS));
        } catch (InterruptedException _) {
            stop();
        }
    }

    private void awaitEnd(CompletableFuture<?> campaign) throws InterruptedException, ExecutionException {
        while (true) {
            try {
                campaign.get(RETRY_DELAY_MILLIS, TimeUnit.MILLISECONDS);
                return;
            } catch (TimeoutException _) {
                if (publishFailedEvents && leadership == null) {
                    publishFailure();
                }
            }
        }
    }

    private void publishFailure() {
        publish(() -> events.publishOnFailedToAcquire(this, context, candidate.getRole()));
    }

    /** As with Spring's own initiator, a failing listener does not cost the role. */
    private void publish(Runnable event) {
        try {
            event.run();
        } catch (RuntimeException e) {
            LOG.log(Level.WARNING, "a listener of " + candidate.getRole() + " has failed", e);
        }
    }

    private void whileLeading(Leadership granted) throws InterruptedException {
        leadership = granted;
        callbackThread = Thread.currentThread();
        LOG.log(Level.INFO, "acquired leadership of " + candidate.getRole() + " with token " + granted.token());
        revoking = false;
        try {
            candidate.onGranted(context);
            if (granted.check()) {
                publish(() -> events.publishOnGranted(this, context, candidate.getRole()));
            }
            // The check finds an interrupt that a callback has swallowed.
            while (granted.check()) {
                Thread.sleep(Long.MAX_VALUE);
            }
        } finally {
            revoke();
        }
    }

    private void revoke() {
        revoking = true;
        LOG.log(Level.INFO, "releasing leadership of " + candidate.getRole());
        // A body gets one interrupt. Unless onGranted has failed, that is past, and the callbacks wait undisturbed.
        Thread.interrupted();
        try {
            candidate.onRevoked(context);
        } finally {
            try {
                publish(() -> events.publishOnRevoked(this, context, candidate.getRole()));
            } finally {
                polls.forEach(poll -> poll.ended().join());
                leadership = null;
                callbackThread = null;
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
