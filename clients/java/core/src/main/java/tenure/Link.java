package tenure;

import java.lang.System.Logger.Level;
import java.util.List;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.BiConsumer;
import java.util.function.Consumer;

/** One {@code PUT} at one port, with its checks and its {@code DELETE}. Lives on the {@link Loop}. */
final class Link {
    /** A port answers a {@code PUT} within 7 s, even without a quorum. */
    private static final long FIRST_LINE = 10_000;
    /** A port that lives writes a line every 15 s, or several times in a lease. */
    private static final long SILENCE = 30_000;
    /** Time for a request on which no lease depends. */
    private static final long UNHURRIED = 2_000;

    /** How long a port may wait for its store: briefly while other addresses are untried. */
    private static final long FIRST_STORE_TIMEOUT = 1_500;

    static final long RETRY_STORE_TIMEOUT = 5_000;
    private static final long LONGEST_LEASE = 86_400_000;

    /** What a link tells its contest. */
    interface Listener {
        void contends();

        void elected(long token);

        /** The first line has a token and a validity. */
        void granted(long token, Json line, Deadline until);

        void handOver(long token);

        void lost(long token);

        /** The answer to a check that was sent after {@code elected} had named {@code token}. */
        void checked(long token, Json answer, Deadline until);

        /** Gives whether the link is to be given up. */
        boolean unchecked(int timesInARow);

        void broke(TenureException why);
    }

    private final Port port;
    private final Application application;
    private final Listener listener;
    private Port.Stream stream;
    private Future<?> watch = Loop.NEVER;
    private Future<?> nextCheck = Loop.NEVER;
    private List<?> capabilities = List.of();
    private String portId = "";
    private Deadline putSent;
    private long ttl;
    private long hang;
    private Long token;
    private int failedChecks;
    private boolean contends;
    private boolean checking;
    private boolean leaving;
    private boolean closed;
    private Runnable afterEnd;

    Link(Port port, Application application, Listener listener) {
        this.port = port;
        this.application = application;
        this.listener = listener;
        this.ttl = application.ttl();
    }

    /** Contends, or resumes the tenure of {@code key}. If that is urgent, it leaves time for the other ports. */
    void open(long delay, String key, boolean urgent, boolean firstPass) {
        long limit = firstPass ? FIRST_STORE_TIMEOUT : RETRY_STORE_TIMEOUT;
        long storeTimeout = urgent ? Math.min(limit, firstPass ? ttl / 5 : ttl / 2) : limit;
        long firstLine = storeTimeout + (urgent ? 500 : FIRST_LINE + application.patience());
        Consumer<List<?>> put = can -> put(can, key, storeTimeout, firstLine);
        long millis = urgent ? Math.min(ttl / 4, UNHURRIED) : UNHURRIED;
        watch = Loop.after(
                delay,
                () -> port.ask(Port.Request.get(), millis, about -> put.accept(about.list("can")), why -> {
                    if (why.status() == 404) {
                        put.accept(List.of()); // The first release has no such page.
                    } else {
                        fail(why);
                    }
                }));
    }

    /**
     * Sends a request, and repeats it while a load balancer routes it to the wrong port. The callback also gets the
     * time just before the last try was sent.
     */
    private void call(
            Port.Request request,
            Deadline timeout,
            int tries,
            BiConsumer<Json, Deadline> onResponse,
            Consumer<TenureException> onFailure) {
        Deadline sent = Deadline.in(0);
        port.ask(request, timeout.left(), response -> onResponse.accept(response, sent), why -> {
            if (!why.is("wrong_port") || timeout.left() == 0) {
                onFailure.accept(why);
                return;
            }
            // Jitter keeps several clients from moving in step with a round robin.
            long delay = tries < 3 ? 0 : ThreadLocalRandom.current().nextLong(20);
            Consumer<TenureException> keepCause = last -> onFailure.accept(timeout.left() == 0 ? why : last);
            Loop.after(delay, () -> call(request, timeout, tries + 1, onResponse, keepCause));
        });
    }

    long ttl() {
        return ttl;
    }

    boolean holds(long wanted) {
        return !closed && token != null && token == wanted;
    }

    boolean wasAccepted() {
        return contends;
    }

    /** Whether the store may have heard of this candidate. */
    boolean hasApplied() {
        return stream != null;
    }

    private void put(List<?> can, String key, long storeTimeout, long firstLineTimeout) {
        if (closed) {
            return;
        }
        if (!can.containsAll(application.needs(key))) {
            String what = port + " is too old to know " + String.join(" and ", application.needs(key));
            fail(TenureException.passing("unsupported", what + ". Upgrade Tenure there"));
            return;
        }
        capabilities = can;
        putSent = Deadline.in(0);
        stream = port.open(application.put(can, key, storeTimeout), this::read, this::fail);
        expectLine(firstLineTimeout);
    }

    private void expectLine(long millis) {
        watch.cancel(false);
        watch = Loop.after(millis, () -> fail(TenureException.unreachable(port, "silent for " + millis + " ms")));
    }

    private void read(String line) {
        if (leaving || line.isBlank()) {
            return;
        }
        Json event = Json.parse(line);
        if (event == Json.NOTHING) {
            fail(TenureException.unreachable(port, "a line of its answer is not JSON"));
            return;
        }
        expectLine(SILENCE + ttl);
        Long named = event.number("token");
        switch (event.text("event")) {
            case "contends" -> {
                contends = true;
                ttl = length(event, "ttl_ms", ttl);
                hang = length(event, "hang_ms", ttl);
                portId = event.text("port");
                checkIn(hang / 4);
                listener.contends();
                if (named != null && capabilities.contains("grant")) {
                    token = named;
                    listener.granted(named, event, putSent.plus(length(event, "valid_ms", 0)));
                }
            }
            case "elected", "renewed" -> {
                // A line promises no time: it may have waited in a buffer.
                if (named != null && !named.equals(token)) {
                    token = named;
                    listener.elected(named);
                }
                checkIn(0);
            }
            case "hand_over" -> {
                if (named != null) {
                    listener.handOver(named);
                }
            }
            case "lost" -> {
                if (named != null || token != null) {
                    listener.lost(named == null ? token : named);
                }
            }
            case "refused" -> fail(TenureException.passing("banned", port + ": " + event.text("why")));
            case "left" -> fail(TenureException.unreachable(port, "it has let the candidate go"));
            default -> {}
        }
    }

    private static long length(Json json, String name, long otherwise) {
        Long millis = json.number(name);
        return millis != null && millis > 0 && millis <= LONGEST_LEASE ? millis : otherwise;
    }

    private void checkIn(long millis) {
        nextCheck.cancel(false);
        if (!checking && !leaving && !closed) {
            nextCheck = Loop.after(millis, this::check);
        }
    }

    private void check() {
        checking = true;
        Long asked = token;
        // The validity counts from before the request, so that no delay extends it.
        Deadline timeout = Deadline.in(Math.min(ttl / 4, FIRST_LINE));
        call(application.check(portId), timeout, 1, (answer, sent) -> checked(asked, sent, answer), this::unchecked);
    }

    private void checked(Long asked, Deadline sent, Json answer) {
        checking = false;
        failedChecks = 0;
        if (leaving || closed) {
            return;
        }
        if (asked == null) {
            checkIn(token == null ? hang / 4 : 0);
            return;
        }
        ttl = length(answer, "ttl_ms", ttl);
        Deadline until = sent.plus(length(answer, "valid_ms", 0));
        checkIn(until.left() < ttl / 2 ? ttl / 32 : ttl / 8);
        listener.checked(asked, answer, until);
    }

    private void unchecked(TenureException why) {
        checking = false;
        if (leaving || closed) {
            return;
        }
        if (why.is("no_candidate") || listener.unchecked(++failedChecks)) {
            // Whether a refusal lasts, the next PUT will tell.
            fail(TenureException.passing(TenureException.UNREACHABLE, why.getMessage()));
        } else {
            checkIn(ttl / 32);
        }
    }

    void fail(TenureException why) {
        if (closed) {
            return;
        }
        close();
        if (!leaving) {
            listener.broke(why);
        } else if (afterEnd != null) {
            afterEnd.run();
        }
    }

    private void close() {
        closed = true;
        watch.cancel(false);
        nextCheck.cancel(false);
        if (stream != null) {
            stream.close();
        }
    }

    /** Says that no body runs. If that does not get through, the lease runs out. */
    void release(RunResult result, Runnable then) {
        leaving = true;
        watch.cancel(false);
        nextCheck.cancel(false);
        Runnable end = () -> {
            close();
            then.run();
        };
        // Without the connection, a DELETE that names no token could hit another process with this id.
        if (token == null && (closed || !contends)) {
            close();
            Loop.run(then);
            return;
        }
        Long named = token;
        delete(capabilities.contains("result") ? result : null, end, why -> {
            // It was elected meanwhile. Only its own lines count: another process may have the same id.
            if (why.is("token_changed") && !closed && token != null && !token.equals(named)) {
                delete(null, end, again -> end.run());
                return;
            }
            if (named != null && !closed) {
                String text = application + " could not release; the lease will expire: " + why.getMessage();
                Loop.log(Level.WARNING, text, null);
            }
            end.run();
        });
    }

    private void delete(RunResult result, Runnable end, Consumer<TenureException> onFailure) {
        var request = application.delete(portId, token, result);
        call(request, Deadline.in(UNHURRIED), 1, (response, sent) -> awaitEnd(end), onFailure);
    }

    /** The port ends its answer when the store knows: whoever tries after that finds the election free. */
    private void awaitEnd(Runnable end) {
        if (closed) {
            end.run();
        } else {
            afterEnd = end;
            expectLine(Math.min(ttl / 4, UNHURRIED));
        }
    }
}
