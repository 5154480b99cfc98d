package tenure;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.BiConsumer;
import java.util.function.Consumer;

/**
 * One {@code PUT} at one port, with its checks and its {@code DELETE}. Confined to the {@link EventLoop}.
 *
 * <p>It asks the port for its capabilities, sends the {@code PUT}, and reads the response as a stream of events. Checks
 * are separate requests. A standby sends one every quarter of the hang timeout, to show that it is alive. A leader
 * sends one every eighth of the lease to extend its deadline, and every 32nd after a failed check or once less than
 * half is left. All times are in milliseconds.
 */
final class Registration {
    /** Allowed for the first line, on top of the port's own store timeout. */
    private static final long FIRST_LINE_TIMEOUT = 10_000;
    /** A healthy port writes a line at least every 15 s. */
    private static final long IDLE_TIMEOUT = 30_000;
    /** Timeout of a request on which no lease depends. */
    static final long REQUEST_TIMEOUT = 2_000;

    /** How long a port may wait for its store: briefly while other addresses are untried. */
    private static final long FIRST_STORE_TIMEOUT = 1_500;

    static final long RETRY_STORE_TIMEOUT = 5_000;
    /** How long a release waits for a check that is in flight. */
    private static final long MAX_CHECK_WAIT = 500;

    private static final long MAX_LEASE_MILLIS = 86_400_000;

    /** Ports only gain features, so one that lists this has all that do not depend on its store. */
    static final String NEWEST_FEATURE = "died";

    /** The events of a registration. */
    interface Listener {
        void onRegistered();

        void onElected(long token);

        /** The first line has a token and a validity. */
        void onGranted(long token, Json line, Deadline until);

        void onHandOver(long token);

        void onLost(long token);

        /** The response to a check that was sent after {@code onElected} had named {@code token}. */
        void onChecked(long token, Json response, Deadline until);

        /** Returns whether to abandon this registration. */
        boolean onCheckFailed(int consecutiveFailures);

        void onBroken(TenureException cause);
    }

    private final Port port;
    private final CandidateSpec spec;
    private final Attempt attempt;
    private final Listener listener;
    // What a release may have to wait for. These three also complete when the stream is closed.
    private final CompletableFuture<Void> firstLine = new CompletableFuture<>();
    private final CompletableFuture<Long> lateToken = new CompletableFuture<>();
    private final CompletableFuture<Void> streamEnd = new CompletableFuture<>();
    private CompletableFuture<Void> lastCheck = CompletableFuture.completedFuture(null);
    private Port.Stream stream;
    private Future<?> timeoutTimer = EventLoop.NO_TIMER;
    private Future<?> nextCheck = EventLoop.NO_TIMER;
    private List<?> capabilities = List.of();
    private String portId = "";
    private Deadline putSent;
    private long ttl;
    /** How long the port waits for a check before it considers this client hung. */
    private long hang;
    /** Null until elected. */
    private Long token;
    /** The resume key of {@link #token}, if the port takes one in a release. */
    private String releaseKey;

    private int failedChecks;
    /** The port has accepted the {@code PUT}. */
    private boolean registered;
    /** The {@code PUT} has asked for time in its first line, and may not be closed before that. */
    private boolean mustReadGrant;
    /** The release has begun, so the listener gets no more events. */
    private boolean leaving;
    /** The stream is closed. A release may still be in progress. */
    private boolean closed;

    Registration(Port port, CandidateSpec spec, Attempt attempt, Listener listener) {
        this.attempt = attempt;
        this.port = port;
        this.spec = spec;
        this.listener = listener;
        this.ttl = spec.ttl();
    }

    /**
     * Contends, or resumes the tenure of {@code key} if that is not null.
     *
     * @param urgent the lease is running out, so the timeouts shrink to leave time for the other ports
     * @param firstPass some ports have not been tried yet
     */
    void open(long delay, String key, boolean urgent, boolean firstPass) {
        long limit = firstPass ? FIRST_STORE_TIMEOUT : RETRY_STORE_TIMEOUT;
        long storeTimeout = urgent ? Math.min(limit, firstPass ? ttl / 5 : ttl / 2) : limit;
        long lineWait = storeTimeout + (urgent ? 500 : FIRST_LINE_TIMEOUT + spec.waitMillis());
        // A tenure that moves is past the wait, and its limits.
        boolean isNew = key == null;
        Consumer<Json> put = info -> put(info, key, isNew ? attempt.storeTimeout(limit) : storeTimeout, lineWait);
        Consumer<TenureException> onFailure =
                cause -> fail(cause.status() == 404 ? TenureException.noApi(port) : cause);
        long usual = urgent ? Math.min(ttl / 4, REQUEST_TIMEOUT) : REQUEST_TIMEOUT;
        long millis = isNew ? attempt.probeTimeout(usual) : usual;
        timeoutTimer = EventLoop.after(
                isNew ? attempt.backoff(delay) : delay, () -> port.call(Port.Request.get(), millis, put, onFailure));
    }

    /**
     * Sends a request, and repeats it while a load balancer routes it to the wrong port. The callback also gets the
     * time just before the last try was sent.
     */
    private void callPinned(
            Port.Request request,
            Deadline timeout,
            int tries,
            BiConsumer<Json, Deadline> onResponse,
            Consumer<TenureException> onFailure) {
        if (leaving && request.method().equals("POST")) {
            lastCheck.complete(null); // No check may follow the DELETE.
            return;
        }
        Deadline sent = Deadline.in(0);
        port.call(request, timeout.left(), response -> onResponse.accept(response, sent), cause -> {
            if (!cause.is("wrong_port") || timeout.left() == 0) {
                onFailure.accept(cause);
                return;
            }
            // Jitter keeps several clients from moving in step with a round robin.
            long delay = tries < 3 ? 0 : ThreadLocalRandom.current().nextLong(20);
            // If the retry runs out of time, report wrong_port, which says more than a timeout.
            Consumer<TenureException> keepCause = last -> onFailure.accept(timeout.left() == 0 ? cause : last);
            EventLoop.after(delay, () -> callPinned(request, timeout, tries + 1, onResponse, keepCause));
        });
    }

    long ttl() {
        return ttl;
    }

    boolean holds(long expected) {
        return !closed && token != null && token == expected;
    }

    boolean wasAccepted() {
        return registered;
    }

    /** Whether the {@code PUT} may have reached the store. */
    boolean wasSent() {
        return stream != null;
    }

    private void put(Json info, String key, long storeTimeout, long firstLineTimeout) {
        if (closed) {
            return;
        }
        capabilities = info.list("can");
        // A port whose store has no candidates lists nothing, and explains that in response to the PUT.
        if (!capabilities.isEmpty() && !capabilities.contains(NEWEST_FEATURE)) {
            fail(TenureException.tooOld(port, info.text("version")));
            return;
        }
        boolean canResume = capabilities.contains("resume");
        if (key != null && !canResume) {
            fail(TenureException.transientError("no_resume", port + " has a store that cannot resume a tenure"));
            return;
        }
        putSent = Deadline.in(0);
        var request = spec.put(canResume, key, storeTimeout, attempt.waitMillis());
        // A job's request is closed when its caller gives up. Left open, it could take a slot that nobody runs.
        mustReadGrant = request.query().containsKey("grant") && !request.query().containsKey("slot");
        stream = port.open(request, this::read, this::fail);
        resetTimeout(firstLineTimeout);
    }

    private void resetTimeout(long millis) {
        timeoutTimer.cancel(false);
        timeoutTimer =
                EventLoop.after(millis, () -> fail(TenureException.unreachable(port, "no data for " + millis + " ms")));
    }

    private void read(String line) {
        if (line.isBlank()) {
            return;
        }
        Json event = Json.parse(line);
        if (event == Json.INVALID) {
            fail(TenureException.unreachable(port, "a line of its response is not JSON"));
            return;
        }
        Long namedToken = event.number("token");
        if (event.text("event").equals("contends")) {
            accept(event, namedToken);
        }
        if (leaving) {
            if (event.text("event").equals("elected") && namedToken != null && !namedToken.equals(token)) {
                lateToken.complete(namedToken);
            }
            return;
        }
        resetTimeout(IDLE_TIMEOUT + ttl);
        switch (event.text("event")) {
            case "contends" -> {
                scheduleCheck(hang / 4);
                listener.onRegistered();
                if (namedToken != null) {
                    Deadline until = putSent.plus(millisField(event, "valid_ms", 0));
                    scheduleCheck(until.left() < ttl / 2 ? 0 : ttl / 8);
                    listener.onGranted(namedToken, event, until);
                }
            }
            case "elected", "renewed" -> {
                // An event grants no time: it may have sat in a buffer.
                if (namedToken != null && !namedToken.equals(token)) {
                    token = namedToken;
                    releaseKey = null;
                    listener.onElected(namedToken);
                    scheduleCheck(0);
                } else if (event.text("event").equals("renewed")) {
                    scheduleCheck(0);
                }
            }
            case "hand_over" -> {
                if (namedToken != null) {
                    listener.onHandOver(namedToken);
                }
            }
            case "lost" -> {
                if (namedToken != null || token != null) {
                    listener.onLost(namedToken == null ? token : namedToken);
                }
            }
            case "refused" -> fail(TenureException.transientError("banned", port + ": " + event.text("why")));
            case "left" -> fail(TenureException.unreachable(port, "it dropped the candidate"));
            default -> {}
        }
    }

    private void accept(Json line, Long namedToken) {
        registered = true;
        ttl = millisField(line, "ttl_ms", ttl);
        hang = millisField(line, "hang_ms", ttl);
        portId = line.text("port");
        if (namedToken != null) {
            token = namedToken;
            keepKey(line);
        }
        firstLine.complete(null);
    }

    private void keepKey(Json lease) {
        if (capabilities.contains("release")
                && token.equals(lease.number("token"))
                && !lease.text("resume").isEmpty()) {
            releaseKey = lease.text("resume");
        }
    }

    private static long millisField(Json json, String name, long fallback) {
        Long millis = json.number(name);
        return millis != null && millis > 0 && millis <= MAX_LEASE_MILLIS ? millis : fallback;
    }

    private void scheduleCheck(long millis) {
        nextCheck.cancel(false);
        if (lastCheck.isDone() && !leaving && !closed) {
            nextCheck = EventLoop.after(millis, this::check);
        }
    }

    private void check() {
        lastCheck = new CompletableFuture<>();
        Long tokenAtSend = token;
        Deadline timeout = Deadline.in(Math.min(ttl / 4, FIRST_LINE_TIMEOUT));
        callPinned(
                spec.check(portId),
                timeout,
                1,
                (response, sent) -> onChecked(tokenAtSend, sent, response),
                this::onCheckFailed);
    }

    private void onChecked(Long tokenAtSend, Deadline sent, Json response) {
        lastCheck.complete(null);
        failedChecks = 0;
        if (leaving || closed) {
            return;
        }
        if (tokenAtSend == null) {
            scheduleCheck(token == null ? hang / 4 : 0);
            return;
        }
        keepKey(response);
        ttl = millisField(response, "ttl_ms", ttl);
        // The validity counts from before the request, so that no delay extends it.
        Deadline until = sent.plus(millisField(response, "valid_ms", 0));
        scheduleCheck(until.left() < ttl / 2 ? ttl / 32 : ttl / 8);
        listener.onChecked(tokenAtSend, response, until);
    }

    private void onCheckFailed(TenureException cause) {
        lastCheck.complete(null);
        if (leaving || closed) {
            return;
        }
        if (cause.is("no_candidate") || listener.onCheckFailed(++failedChecks)) {
            // The next PUT will show whether the error is permanent.
            fail(TenureException.transientError(TenureException.UNREACHABLE, cause.getMessage()));
        } else {
            scheduleCheck(ttl / 32);
        }
    }

    void fail(TenureException cause) {
        if (closed) {
            return;
        }
        close();
        if (!leaving) {
            listener.onBroken(cause);
        }
    }

    private void close() {
        closed = true;
        timeoutTimer.cancel(false);
        nextCheck.cancel(false);
        if (stream != null) {
            stream.close();
        }
        List.of(firstLine, lateToken, streamEnd).forEach(event -> event.complete(null));
    }

    /** Tells the port that no body runs. If that fails, it is retried at {@code retryAt}, unless that is null. */
    void release(RunResult result, Ports.Picker retryAt, Runnable then) {
        leaving = true;
        nextCheck.cancel(false);
        if (mustReadGrant && !firstLine.isDone()) {
            // A port keeps an unread grant for a whole lease. So it is read, and released in the background.
            var released = attempt.addPendingRelease();
            firstLine.thenRun(() -> EventLoop.run(() -> release(result, retryAt, () -> released.complete(null))));
            EventLoop.run(then);
            return;
        }
        timeoutTimer.cancel(false);
        if (!registered) {
            close();
        }
        // A single attempt's token follows its first line at once.
        long tokenWait = token == null && spec.singleAttempt() ? REQUEST_TIMEOUT : 0;
        Runnable send = () -> {
            token = token == null ? lateToken.getNow(null) : token;
            sendRelease(result, retryAt, then);
        };
        // A check that the DELETE overtook could promise time to the next caller with this id.
        EventLoop.await(lastCheck, MAX_CHECK_WAIT, () -> EventLoop.await(lateToken, tokenWait, send));
    }

    private void sendRelease(RunResult result, Ports.Picker retryAt, Runnable then) {
        Runnable end = () -> {
            close();
            then.run();
        };
        // Without the connection, a DELETE that names no token could hit another caller with this id.
        if (token == null && closed) {
            end.run();
            return;
        }
        // The first DELETE carries the result of a job or a service. A retry carries only a job's, because another
        // port would record a service's result as a job's.
        RunResult runResult = spec.singleAttempt() ? result : null;
        delete(spec.isService() ? result : runResult, end, cause -> {
            if (cause.is("token_changed") && !closed && (token == null || hasNewToken())) {
                EventLoop.await(lateToken, REQUEST_TIMEOUT, () -> releaseNewToken(end));
            } else if (token == null || retryAt == null || releaseKey == null && ReleaseRetry.isDropped(cause)) {
                // We held no tenure, or the only port that could release it no longer has it.
                end.run();
            } else {
                close();
                // Without a key, only the port that holds the tenure can release it.
                var request = spec.delete(releaseKey == null ? portId : "", token, runResult, releaseKey);
                new ReleaseRetry(spec, request, retryAt, ttl).start(cause, then);
            }
        });
    }

    private boolean hasNewToken() {
        Long late = lateToken.getNow(null);
        return late != null && !late.equals(token);
    }

    /** We were elected while the DELETE was in flight. Only our own stream counts: another process may have this id. */
    private void releaseNewToken(Runnable end) {
        if (hasNewToken()) {
            token = lateToken.join();
            releaseKey = null;
            delete(null, end, _ -> end.run());
        } else {
            end.run();
        }
    }

    private void delete(RunResult result, Runnable end, Consumer<TenureException> onFailure) {
        // With the key, the port waits for the store to confirm the release. Only a single attempt needs that.
        var request = spec.delete(portId, token, result, spec.singleAttempt() ? releaseKey : null);
        // The port ends the stream once its store has the release. Until then, a new attempt would fail.
        long endWait = Math.min(ttl / 4, REQUEST_TIMEOUT);
        callPinned(
                request,
                Deadline.in(REQUEST_TIMEOUT),
                1,
                (_, _) -> EventLoop.await(streamEnd, endWait, end),
                onFailure);
    }
}
