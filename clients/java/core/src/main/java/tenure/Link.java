package tenure;

import java.util.List;
import java.util.concurrent.Future;

/** One {@code PUT} at one port, with its checks and its {@code DELETE}. Lives on the {@link Loop}. */
final class Link {
    /** A port answers a {@code PUT} within 7 s, even without a quorum. */
    private static final long FIRST_LINE = 10_000;
    /** A port that lives writes a line every 15 s, or several times in a lease. */
    private static final long SILENCE = 30_000;
    /** Time for a request on which no lease depends. */
    private static final long UNHURRIED = 2_000;

    private static final long LONGEST_LEASE = 86_400_000;

    /** What a link tells its contest. */
    interface Listener {
        void contends();

        void elected(long token);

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

    /** Contends, or goes on with the tenure of {@code key}. In a hurry it leaves time for the other ports. */
    void open(long pause, String key, boolean hurry) {
        long millis = hurry ? ttl / 4 : Math.max(ttl / 4, UNHURRIED);
        watch = Loop.after(
                pause,
                () -> port.ask(Port.Request.get(), millis, about -> put(about.list("can"), key, hurry), why -> {
                    if (why.status() == 404) {
                        put(List.of(), key, hurry); // Ports of 0.1.0 have no such page.
                    } else {
                        fail(why);
                    }
                }));
    }

    long ttl() {
        return ttl;
    }

    boolean holds(long wanted) {
        return !closed && token != null && token == wanted;
    }

    /** Whether the store may have heard of this candidate. */
    boolean hasApplied() {
        return stream != null;
    }

    private void put(List<?> can, String key, boolean hurry) {
        if (closed) {
            return;
        }
        if (!can.containsAll(application.needs(key))) {
            String what = port + " is too old to know " + String.join(" and ", application.needs(key));
            fail(TenureException.passing("unsupported", what + ". Upgrade Tenure there"));
            return;
        }
        stream = port.open(application.put(can, key), this::read, this::fail);
        expectLine(hurry ? ttl / 4 : FIRST_LINE + application.patience());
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
                checkIn(hang / 4);
                listener.contends();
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
        // Counted from before the question, so that no delay makes the body believe too long.
        Deadline sent = Deadline.in(0);
        port.ask(application.check(), ttl / 4, answer -> checked(asked, sent, answer), this::unchecked);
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

    private void fail(TenureException why) {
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
    void release(Runnable then) {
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
        port.ask(application.delete(named), UNHURRIED, done -> awaitEnd(end), why -> {
            // It was elected meanwhile. Only its own lines count: another process may have the same id.
            if (why.is("token_changed") && !closed && token != null && !token.equals(named)) {
                port.ask(application.delete(token), UNHURRIED, done -> awaitEnd(end), again -> end.run());
            } else {
                end.run();
            }
        });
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
