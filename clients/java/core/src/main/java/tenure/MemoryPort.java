package tenure;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.function.Consumer;
import java.util.regex.Pattern;

/** The port of a {@link MemoryStore}. Lives on the {@link Loop}. */
final class MemoryPort implements Port {
    private static final Pattern NAME = Pattern.compile("[A-Za-z0-9._:/@-]{1,255}");
    private static final long SIGN_MILLIS = 5_000;

    private final Map<String, Election> elections = new HashMap<>();
    private long lastToken;

    @Override
    public String toString() {
        return "the store in memory";
    }

    boolean lose(String name) {
        Seat leader = election(name).leader;
        if (leader != null && !leader.lost) {
            leader.lost = true;
            leader.say("lost");
            Loop.after(leader.number("ttl_ms"), leader::leave);
        }
        return leader != null;
    }

    boolean handOver(String name) {
        Seat leader = election(name).leader;
        if (leader != null) {
            leader.say("hand_over");
        }
        return leader != null;
    }

    List<String> candidates(String name) {
        return election(name).candidates.stream().map(Seat::id).toList();
    }

    private Election election(String name) {
        return elections.computeIfAbsent(name, unused -> new Election());
    }

    private TenureException problem(int status, String code, String detail, String next) {
        var words = Map.of("code", code, "title", "nothing was changed", "detail", detail, "next", next);
        return TenureException.refusal(this, status, new Json(words));
    }

    @Override
    public void ask(Request request, long millis, Consumer<Json> answer, Consumer<TenureException> failure) {
        Loop.run(() -> {
            List<String> path = request.path();
            Seat seat = path.size() < 4 ? null : election(path.get(1)).seat(path.get(3));
            if (path.isEmpty()) {
                answer.accept(new Json(Map.of("can", List.of("candidates", "wait_ms", "slot"))));
            } else if (path.size() == 2) {
                answer.accept(Json.parse(election(path.get(1)).view()));
            } else if (seat == null) {
                failure.accept(problem(404, "no_candidate", "it does not contend", "contend"));
            } else if (request.method().equals("DELETE")) {
                seat.leave();
                answer.accept(new Json(Map.of()));
            } else {
                boolean leads = seat.token > 0 && !seat.lost;
                answer.accept(new Json(Map.of("leads", leads, "token", seat.token, "valid_ms", seat.number("ttl_ms"))));
            }
        });
    }

    @Override
    public Stream open(Request request, Consumer<String> line, Consumer<TenureException> end) {
        Election election = election(request.path().get(1));
        var seat = new Seat(election, request, line, end);
        if (!request.path().stream().allMatch(NAME.asMatchPredicate())) {
            seat.end(problem(400, "bad_request", "that is no name", "use letters, digits and . _ : / @ -"));
        } else if (request.method().equals("GET")) {
            election.observers.add(seat);
            seat.send("data: " + election.view());
        } else if (election.seat(seat.id()) != null) {
            seat.end(problem(409, "duplicate", seat.id() + " contends already", "give it an id of its own"));
        } else {
            election.candidates.add(seat);
            seat.say("contends");
            election.elect();
            if (request.query().containsKey("wait_ms")) {
                Loop.after(seat.number("wait_ms"), seat::losePatience);
            }
        }
        return seat;
    }

    private final class Election {
        final List<Seat> candidates = new ArrayList<>();
        final List<Seat> observers = new ArrayList<>();
        Seat leader;
        String slot = "";

        Seat seat(String id) {
            return candidates.stream()
                    .filter(it -> it.id().equals(id))
                    .findAny()
                    .orElse(null);
        }

        void elect() {
            var standing = Comparator.<Seat>comparingLong(it -> it.number("priority"))
                    .thenComparingLong(it -> it.number("rank"));
            while (leader == null && !candidates.isEmpty()) {
                Seat next = candidates.stream()
                        .sorted(standing.reversed())
                        .findFirst()
                        .orElseThrow();
                String wanted = next.request.query().get("slot");
                if (wanted != null && wanted.compareTo(slot) <= 0) {
                    candidates.remove(next);
                    next.end(problem(409, "slot_taken", "the slot " + slot + " is recorded", "wait for the next"));
                } else {
                    slot = wanted == null ? slot : wanted;
                    leader = next;
                    next.token = ++lastToken;
                    next.say("elected");
                }
            }
            observers.forEach(it -> it.send("data: " + view()));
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
    private final class Seat implements Stream {
        final Election election;
        final Request request;
        final Consumer<String> line;
        final Consumer<TenureException> end;
        Future<?> sign = Loop.after(SIGN_MILLIS, this::giveSign);
        long token;
        boolean lost;
        boolean closed;

        Seat(Election election, Request request, Consumer<String> line, Consumer<TenureException> end) {
            this.election = election;
            this.request = request;
            this.line = line;
            this.end = end;
        }

        String id() {
            return request.path().get(3);
        }

        long number(String name) {
            return Long.parseLong(request.query().getOrDefault(name, "0"));
        }

        void giveSign() {
            say("waits");
            sign = Loop.after(SIGN_MILLIS, this::giveSign);
        }

        void say(String event) {
            send("{\"event\":\"" + event + "\",\"token\":" + token + "}");
        }

        void send(String text) {
            later(() -> line.accept(text));
        }

        void end(TenureException why) {
            later(() -> {
                close();
                end.accept(why);
            });
        }

        void later(Runnable call) {
            Loop.run(() -> {
                if (!closed) {
                    call.run();
                }
            });
        }

        void losePatience() {
            if (token == 0 && election.candidates.remove(this)) {
                end(problem(409, "not_elected", "another candidate leads", "try later"));
            }
        }

        void leave() {
            if (election.candidates.remove(this)) {
                end(TenureException.unreachable(MemoryPort.this, "it has let the candidate go"));
                election.leader = election.leader == this ? null : election.leader;
                election.elect();
            }
        }

        @Override
        public void close() {
            closed = true;
            sign.cancel(false);
            election.observers.remove(this);
            // A leader's body may still run: only its DELETE frees the election.
            if (election.leader != this) {
                election.candidates.remove(this);
            }
        }
    }
}
