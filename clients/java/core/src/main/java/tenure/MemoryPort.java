package tenure;

import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.function.Consumer;
import java.util.regex.Pattern;

/** The port of a {@link MemoryStore}. Confined to the {@link EventLoop}. */
final class MemoryPort implements Port {
    private static final Pattern NAME = Pattern.compile("[A-Za-z0-9._:/@-]{1,255}");
    private static final String FIRST_LINE = "{\"event\":\"contends\"}";
    private static final long KEEPALIVE_MILLIS = 5_000;

    private static MemoryPort shared;

    private final Map<String, Election> elections = new HashMap<>();
    private long lastToken;

    /** The port of the address {@code mem://}. Any thread may call this. */
    static synchronized MemoryPort shared() {
        if (shared == null) {
            shared = new MemoryPort();
            // Not through the loop's logger, whose daemon thread a short program does not wait for.
            System.getLogger("tenure")
                    .log(Level.WARNING, "using mem://, so every process leads; use it only for development");
        }
        return shared;
    }

    @Override
    public String toString() {
        return "the store in memory";
    }

    boolean lose(String name) {
        Connection leader = election(name).leader;
        if (leader != null && !leader.lost) {
            leader.lost = true;
            leader.sendEvent("lost");
            EventLoop.after(leader.number("ttl_ms"), leader::leave);
        }
        return leader != null;
    }

    boolean handOver(String name) {
        Connection leader = election(name).leader;
        if (leader != null) {
            leader.sendEvent("hand_over");
        }
        return leader != null;
    }

    List<String> candidates(String name) {
        return election(name).candidates.stream().map(Connection::id).toList();
    }

    private Election election(String name) {
        return elections.computeIfAbsent(name, _ -> new Election());
    }

    private TenureException problem(int status, String code, String detail, String next) {
        var fields = Map.of("code", code, "title", "request refused", "detail", detail, "next", next);
        return TenureException.fromResponse(this, status, new Json(fields));
    }

    @Override
    public void call(Request request, long millis, Consumer<Json> response, Consumer<TenureException> failure) {
        EventLoop.run(() -> {
            List<String> path = request.path();
            Connection connection =
                    path.size() < 4 ? null : election(path.get(1)).connection(path.get(3));
            if (path.isEmpty()) {
                response.accept(new Json(Map.of("can", List.of(Registration.NEWEST_FEATURE))));
            } else if (path.size() == 2) {
                response.accept(Json.parse(election(path.get(1)).view()));
            } else if (connection == null) {
                failure.accept(problem(404, "no_candidate", "not a candidate", "contend"));
            } else if (request.method().equals("DELETE")) {
                connection.leave();
                response.accept(new Json(Map.of()));
            } else {
                boolean leads = connection.token > 0 && !connection.lost;
                connection.hasPromise |= leads;
                response.accept(new Json(
                        Map.of("leads", leads, "token", connection.token, "valid_ms", connection.number("ttl_ms"))));
            }
        });
    }

    @Override
    public Stream open(Request request, Consumer<String> line, Consumer<TenureException> end) {
        Election election = election(request.path().get(1));
        var connection = new Connection(election, request, line, end);
        if (!request.path().stream().allMatch(NAME.asMatchPredicate())) {
            connection.end(problem(400, "bad_request", "invalid name", "use letters, digits and . _ : / @ -"));
        } else if (request.method().equals("GET")) {
            election.observers.add(connection);
            connection.send("data: " + election.view());
        } else if (election.connection(connection.id()) != null) {
            connection.end(
                    problem(409, "duplicate", connection.id() + " is already in use", "give it an id of its own"));
        } else {
            election.candidates.add(connection);
            if (connection.isSingleAttempt()) {
                EventLoop.after(connection.number("wait_ms"), connection::onWaitTimeout);
            } else {
                connection.send(FIRST_LINE);
            }
            election.elect();
        }
        return connection;
    }

    private static String byNumber(String slot) {
        return Pattern.compile("\\d+")
                .matcher(slot)
                .replaceAll(digits -> "%32s".formatted(digits.group()).replace(' ', '0'));
    }

    private final class Election {
        final List<Connection> candidates = new ArrayList<>();
        final List<Connection> observers = new ArrayList<>();
        Connection leader;
        String slot = "";

        Connection connection(String id) {
            return candidates.stream()
                    .filter(each -> each.id().equals(id))
                    .findAny()
                    .orElse(null);
        }

        void elect() {
            var order = Comparator.<Connection>comparingLong(each -> each.number("priority"))
                    .thenComparingLong(each -> each.number("rank"));
            while (leader == null && !candidates.isEmpty()) {
                Connection next =
                        candidates.stream().sorted(order.reversed()).findFirst().orElseThrow();
                String wanted = next.request.query().get("slot");
                if (wanted != null && wanted.compareTo(slot) <= 0) {
                    candidates.remove(next);
                    String code = byNumber(wanted).compareTo(byNumber(slot)) > 0 ? "slot_order" : "slot_taken";
                    next.end(problem(409, code, "the slot " + slot + " is recorded", "slots compare byte by byte"));
                } else {
                    slot = wanted == null ? slot : wanted;
                    leader = next;
                    next.token = ++lastToken;
                    if (next.isSingleAttempt()) {
                        next.send(FIRST_LINE); // As at a real port, its response starts only when it leads.
                    }
                    next.sendEvent("elected");
                }
            }
            observers.forEach(each -> each.send("data: " + view()));
        }

        String view() {
            if (leader == null) {
                return "{\"view\":\"vacant\"}";
            }
            String value = leader.request.query().getOrDefault("value", "");
            return "{\"view\":\"led\",\"leader\":{\"id\":\"" + leader.id() + "\",\"token\":" + leader.token
                    + ",\"value\":\"" + value.replace("\\", "\\\\").replace("\"", "\\\"") + "\"}}";
        }
    }

    /** The connection of a candidate or an observer. */
    private final class Connection implements Stream {
        final Election election;
        final Request request;
        final Consumer<String> line;
        final Consumer<TenureException> end;
        Future<?> keepalive = EventLoop.after(KEEPALIVE_MILLIS, this::sendKeepalive);
        long token;
        boolean hasPromise;
        boolean lost;
        boolean closed;

        Connection(Election election, Request request, Consumer<String> line, Consumer<TenureException> end) {
            this.election = election;
            this.request = request;
            this.line = line;
            this.end = end;
        }

        String id() {
            return request.path().get(3);
        }

        boolean isSingleAttempt() {
            return request.query().containsKey("wait_ms");
        }

        long number(String name) {
            return Long.parseLong(request.query().getOrDefault(name, "0"));
        }

        void sendKeepalive() {
            sendEvent("waits");
            keepalive = EventLoop.after(KEEPALIVE_MILLIS, this::sendKeepalive);
        }

        void sendEvent(String event) {
            send("{\"event\":\"" + event + "\",\"token\":" + token + "}");
        }

        void send(String text) {
            later(() -> line.accept(text));
        }

        void end(TenureException cause) {
            later(() -> {
                close();
                end.accept(cause);
            });
        }

        void later(Runnable call) {
            EventLoop.run(() -> {
                if (!closed) {
                    call.run();
                }
            });
        }

        void onWaitTimeout() {
            if (token == 0 && election.candidates.remove(this)) {
                end(problem(409, "not_elected", "another candidate leads", "try later"));
            }
        }

        void leave() {
            if (election.candidates.remove(this)) {
                end(TenureException.unreachable(MemoryPort.this, "it dropped the candidate"));
                election.leader = election.leader == this ? null : election.leader;
                election.elect();
            }
        }

        @Override
        public void close() {
            closed = true;
            keepalive.cancel(false);
            election.observers.remove(this);
            // A leader that was promised time may still run its body: only its DELETE frees the election.
            if (election.leader != this) {
                election.candidates.remove(this);
            } else if (!hasPromise) {
                leave();
            }
        }
    }
}
