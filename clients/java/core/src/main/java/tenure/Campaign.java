package tenure;

import java.lang.System.Logger.Level;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicReference;

/**
 * One candidate of one election. It runs one body at a time, and any thread may close it.
 *
 * <p>Interrupting a thread that waits in one of its methods stops the body, too. That method throws {@link
 * InterruptedException} once the body has returned and leadership is released. A single attempt whose body has not
 * begun ends at once, and frees its lock in the background.
 */
public final class Campaign implements AutoCloseable {
    private static final long MAX_RETRY_DELAY_SECONDS = 30;

    private final Object lock = new Object();
    private final Ports ports;
    private final String election;
    private final String id;
    private final Options options;
    private Candidacy candidacy;
    private boolean closed;

    Campaign(Ports ports, String election, String id, Options options) {
        this.ports = ports;
        this.election = election;
        this.id = id;
        this.options = options;
    }

    /** The name under which it contends. */
    public String id() {
        return id;
    }

    /**
     * Runs the body whenever this candidate leads, until the body has finished or the campaign is closed. A body that
     * was told to stop has not finished, and runs again when this candidate next leads.
     *
     * @throws E what the body threw without having been told to stop
     * @throws TenureException on a permanent error; unreachable ports are retried
     */
    public <E extends Exception> Outcome lead(Body<E> body) throws E, InterruptedException {
        return Campaign.<E>await(begin(body, false, null));
    }

    /** As {@link #lead}, and returns the result of the run that finished; empty if the campaign was closed before. */
    public <T, E extends Exception> Optional<T> call(Task<T, E> task) throws E, InterruptedException {
        var result = new AtomicReference<T>();
        Outcome outcome = this.<E>lead(leadership -> result.set(task.run(leadership)));
        return outcome == Outcome.FINISHED ? Optional.ofNullable(result.get()) : Optional.empty();
    }

    /**
     * As {@link #lead}, without a thread that waits; it does not keep the JVM alive. The future completes after the
     * release. Cancelling it stops the body without waiting.
     */
    public CompletableFuture<Outcome> start(Body<?> body) {
        Candidacy started = begin(body, false, null);
        if (started == null) {
            return CompletableFuture.completedFuture(Outcome.STOPPED);
        }
        // What the application chains to the future must not run on the loop.
        var future = started.end()
                .whenCompleteAsync(
                        (_, _) -> {},
                        work -> EventLoop.thread("tenure-end", work).start());
        future.whenComplete((_, _) -> started.stop());
        return future;
    }

    /**
     * As {@link #start}, beside a server that must outlive a failed body: an exception is logged, and it contends again
     * after a backoff. It ends when the body returns by itself, or at {@link #close}.
     */
    public void startWithRetry(Body<?> body) {
        startWithRetry(body, 1);
    }

    private void startWithRetry(Body<?> body, long delaySeconds) {
        ClassLoader loader = Thread.currentThread().getContextClassLoader();
        start(body).thenAccept(this::logEnd).exceptionally(error -> {
            String text = "the campaign for " + election + " failed; contending again in " + delaySeconds + " s";
            EventLoop.log(Level.ERROR, text, error.getCause());
            long nextDelay = Math.min(2 * delaySeconds, MAX_RETRY_DELAY_SECONDS);
            Thread retry = EventLoop.thread("tenure-retry", () -> startWithRetry(body, nextDelay));
            retry.setContextClassLoader(loader);
            EventLoop.after(delaySeconds * 1000, retry::start);
            return null;
        });
    }

    private void logEnd(Outcome outcome) {
        if (outcome == Outcome.FINISHED && options.isService()) {
            String text = "the body for " + election + " returned, so this process stops contending";
            EventLoop.log(Level.WARNING, text, null);
        }
    }

    /**
     * Runs the body once if nobody else leads.
     *
     * @throws TenureException also if no port can serve the request: unknown is not {@link Outcome#SKIPPED}
     * @throws LockLostException if the body outlasted its lock without seeing that, and threw nothing itself
     */
    public <E extends Exception> Outcome tryLead(Body<E> body) throws E, InterruptedException {
        return Campaign.<E>await(begin(body, true, null));
    }

    /**
     * As {@link #tryLead}, unless a candidate has had this slot or a later one. Slots compare byte by byte. The store
     * records the slot before the body starts, so the body runs at most once for it.
     *
     * @throws TenureException with the code {@code slot_order} for a slot such as v1.10 after v1.9
     */
    public <E extends Exception> Outcome oncePer(String slot, Body<E> body) throws E, InterruptedException {
        return Campaign.<E>await(begin(body, true, Objects.requireNonNull(slot, "slot")));
    }

    /**
     * Tells the body to stop, waits until it has returned, and releases. It does not wait for a body that has itself
     * called this method or {@link System#exit}.
     */
    @Override
    public void close() {
        Candidacy last;
        synchronized (lock) {
            closed = true;
            last = candidacy;
        }
        if (last != null) {
            stop(last);
        }
    }

    private Candidacy begin(Body<?> body, boolean singleAttempt, String slot) {
        Objects.requireNonNull(body, "body");
        synchronized (lock) {
            if (closed) {
                return null;
            }
            if (candidacy != null && !candidacy.end().isDone()) {
                throw new IllegalStateException(
                        "this campaign for " + election + " has a body already: make another campaign");
            }
            var next = new Candidacy(ports, new CandidateSpec(election, id, options, singleAttempt, slot), body);
            Runnable stop = this::close;
            if (!ports.onClose(stop)) {
                return null;
            }
            next.end().whenComplete((outcome, error) -> ports.forget(stop));
            candidacy = next;
            candidacy.start();
            return candidacy;
        }
    }

    @SuppressWarnings("unchecked") // Only a Body<E> can have thrown a checked exception.
    private static <E extends Exception> Outcome await(Candidacy candidacy) throws E, InterruptedException {
        if (candidacy == null) {
            return Outcome.STOPPED;
        }
        candidacy.warnIfNested();
        try {
            return candidacy.end().get();
        } catch (InterruptedException e) {
            stop(candidacy);
            if (candidacy.end().isCompletedExceptionally()) {
                e.addSuppressed(candidacy.end().exceptionNow());
            }
            throw e;
        } catch (ExecutionException e) {
            if (e.getCause() instanceof Error error) {
                throw error;
            }
            throw (E) e.getCause();
        }
    }

    private static void stop(Candidacy candidacy) {
        candidacy.stop();
        boolean interrupted = false;
        var ended = candidacy.end().handle((outcome, error) -> null);
        while (!ended.isDone() && !candidacy.waitingWouldDeadlock()) {
            try {
                ended.get(200, TimeUnit.MILLISECONDS);
            } catch (InterruptedException _) {
                interrupted = true;
            } catch (ExecutionException | TimeoutException _) {
                continue; // The body may have called System.exit meanwhile.
            }
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }
}
