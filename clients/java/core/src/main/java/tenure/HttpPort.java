package tenure;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.ConnectException;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodySubscriber;
import java.nio.ByteBuffer;
import java.nio.channels.UnresolvedAddressException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;

/** The HTTP port of a node or an agent. */
final class HttpPort implements Port {
    /** Short requests under way at once, and so the connections that the checks of all campaigns share. */
    private static final int LANES = 4;

    private static final int LONGEST_LINE = 64 << 10;
    private static final int LONGEST_BODY = 8 << 20;

    private final String url;
    private final HttpClient http;
    private final Supplier<String> token;
    private final ThreadPoolExecutor lanes = Loop.pool("tenure-ask", LANES);
    /** Questions of the application have lanes of their own: however many there are, no check waits behind them. */
    private final ThreadPoolExecutor viewLanes = Loop.pool("tenure-view", LANES);

    HttpPort(String url, HttpClient http, Supplier<String> token) {
        this.url = url;
        this.http = http;
        this.token = token;
    }

    @Override
    public String toString() {
        return url;
    }

    @Override
    public void ask(Request request, long millis, Consumer<Json> answer, Consumer<TenureException> failure) {
        var exchange = new Exchange(null, answer, failure);
        exchange.timer = Loop.after(millis, () -> exchange.fail(broken("no answer within " + millis + " ms")));
        // Not sendAsync: that finishes on the application's common pool, or on a new thread for each request.
        boolean isView = request.method().equals("GET") && !request.path().isEmpty();
        exchange.send(
                isView ? viewLanes : lanes, () -> http.send(build(request), head -> exchange.begin(head.statusCode())));
    }

    @Override
    public Stream open(Request request, Consumer<String> line, Consumer<TenureException> end) {
        var exchange = new Exchange(line, null, end);
        exchange.send(lanes, () -> {
            var sent = http.sendAsync(build(request), head -> exchange.begin(head.statusCode()));
            sent.whenComplete((response, error) -> exchange.onError(error));
            Loop.run(() -> exchange.cancelsOnClose(sent));
        });
        return exchange;
    }

    @Override
    public void close() {
        // Not shutdown(): a body that has closed its own client still has to release.
        lanes.setKeepAliveTime(1, TimeUnit.MILLISECONDS);
        viewLanes.setKeepAliveTime(1, TimeUnit.MILLISECONDS);
    }

    private HttpRequest build(Request request) {
        var target = new StringBuilder(url).append("/v1");
        request.path().forEach(part -> target.append('/').append(encode(part)));
        char before = '?';
        for (var parameter : request.query().entrySet()) {
            target.append(before).append(parameter.getKey()).append('=').append(encode(parameter.getValue()));
            before = '&';
        }
        var built = HttpRequest.newBuilder(URI.create(target.toString()));
        String secret = token.get();
        if (secret != null) {
            built.header("Authorization", "Bearer " + secret);
        }
        if (request.method().equals("POST")) {
            built.header("Content-Type", "application/json");
        }
        // A check goes without its `{}`: that would follow the head in a packet of its own, and a port that has
        // answered by then closes the connection.
        return built.method(request.method(), BodyPublishers.noBody()).build();
    }

    private static String encode(String text) {
        return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20");
    }

    private TenureException broken(String why) {
        return TenureException.unreachable(this, why);
    }

    private TenureException explain(Throwable error) {
        TenureException distrust = Tls.distrust(this, error);
        if (distrust != null) {
            return distrust;
        }
        String why = "the connection broke";
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause instanceof TenureException own) {
                return TenureException.passing(own.code(), own.getMessage()); // A file is being replaced.
            } else if (cause instanceof UnresolvedAddressException) {
                return broken("its name has no address");
            } else if (cause instanceof ConnectException) {
                why = "nothing takes connections there";
            }
        }
        // The runtime's own words are left out: they can quote what was sent or received.
        return broken(why);
    }

    private interface Sending {
        void run() throws IOException, InterruptedException;
    }

    /** One request and its answer, whole or line by line. Its state belongs to the loop. */
    private final class Exchange implements Stream, BodySubscriber<Void> {
        private final CompletableFuture<Void> body = new CompletableFuture<>();
        private final ByteArrayOutputStream unread = new ByteArrayOutputStream();
        private final Consumer<String> line;
        private final Consumer<Json> answer;
        private final Consumer<TenureException> failure;
        private Future<?> timer = Loop.NEVER;
        private Future<?> sending = Loop.NEVER;
        private ThreadPoolExecutor pool;
        private FutureTask<Void> queued;
        private Flow.Subscription subscription;
        private volatile int status;
        private boolean closed;

        Exchange(Consumer<String> line, Consumer<Json> answer, Consumer<TenureException> failure) {
            this.line = line;
            this.answer = answer;
            this.failure = failure;
        }

        void send(ThreadPoolExecutor chosen, Sending work) {
            pool = chosen;
            queued = new FutureTask<>(() -> {
                try {
                    work.run();
                } catch (IOException | RuntimeException e) {
                    onError(e);
                }
                return null;
            });
            pool.execute(queued);
        }

        void cancelsOnClose(Future<?> sent) {
            sending = sent;
            if (closed) {
                sent.cancel(true);
            }
        }

        BodySubscriber<Void> begin(int code) {
            status = code;
            return this;
        }

        @Override
        public void close() {
            closed = true;
            timer.cancel(false);
            // A whole answer leaves its connection to the next request.
            if (!body.isDone()) {
                queued.cancel(true);
                pool.remove(queued);
                sending.cancel(true);
                if (subscription != null) {
                    subscription.cancel();
                }
            }
        }

        void fail(TenureException why) {
            if (!closed) {
                close();
                failure.accept(why);
            }
        }

        @Override
        public CompletionStage<Void> getBody() {
            return body;
        }

        @Override
        public void onSubscribe(Flow.Subscription given) {
            Loop.run(() -> {
                subscription = given;
                more();
            });
        }

        private void more() {
            if (closed) {
                subscription.cancel();
            } else {
                subscription.request(1);
            }
        }

        @Override
        public void onNext(List<ByteBuffer> pieces) {
            Loop.run(() -> {
                pieces.forEach(this::take);
                if (!body.isDone()) {
                    more();
                }
            });
        }

        private void take(ByteBuffer piece) {
            boolean byLine = line != null && status == 200;
            while (piece.hasRemaining() && !closed) {
                byte next = piece.get();
                if (byLine && next == '\n') {
                    line.accept(drain());
                } else if (unread.size() < (byLine ? LONGEST_LINE : LONGEST_BODY)) {
                    unread.write(next);
                } else {
                    fail(broken("its answer is longer than any of Tenure"));
                }
            }
        }

        private String drain() {
            String text = unread.toString(StandardCharsets.UTF_8);
            unread.reset();
            return text;
        }

        @Override
        public void onError(Throwable error) {
            if (error != null) {
                Loop.run(() -> fail(explain(error)));
                body.completeExceptionally(error);
            }
        }

        @Override
        public void onComplete() {
            body.complete(null);
            Loop.run(() -> {
                Json whole = Json.parse(drain());
                if (status != 200) {
                    fail(TenureException.refusal(HttpPort.this, status, whole));
                } else if (line != null) {
                    fail(broken("it has ended the connection"));
                } else if (whole == Json.NOTHING) {
                    fail(broken("its answer is not JSON, so it is no port of Tenure"));
                } else if (!closed) {
                    close();
                    answer.accept(whole);
                }
            });
        }
    }
}
