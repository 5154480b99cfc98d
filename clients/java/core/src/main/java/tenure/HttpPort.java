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
    /** Limits concurrent short requests, and so the connections that the checks of all campaigns share. */
    private static final int MAX_CONCURRENT_REQUESTS = 4;

    private static final int MAX_LINE_BYTES = 64 << 10;
    private static final int MAX_BODY_BYTES = 8 << 20;

    private final String url;
    private final HttpClient http;
    private final Supplier<String> token;
    private final ThreadPoolExecutor requestPool = EventLoop.pool("tenure-request", MAX_CONCURRENT_REQUESTS);
    /** Views and releases wait for the store. They have their own pool, so that no check waits behind them. */
    private final ThreadPoolExecutor storePool = EventLoop.pool("tenure-store", 4 * MAX_CONCURRENT_REQUESTS);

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
    public void call(Request request, long millis, Consumer<Json> response, Consumer<TenureException> failure) {
        var exchange = new Exchange(null, response, failure);
        exchange.timer = EventLoop.after(millis, () -> exchange.fail(broken("no response within " + millis + " ms")));
        // Not sendAsync: that finishes on the application's common pool, or on a new thread for each request.
        boolean isView = request.method().equals("GET") && !request.path().isEmpty();
        exchange.send(
                isView || request.query().containsKey("resume") ? storePool : requestPool,
                () -> http.send(build(request), head -> exchange.begin(head.statusCode())));
    }

    @Override
    public Stream open(Request request, Consumer<String> line, Consumer<TenureException> end) {
        var exchange = new Exchange(line, null, end);
        exchange.send(requestPool, () -> {
            var sent = http.sendAsync(build(request), head -> exchange.begin(head.statusCode()));
            sent.whenComplete((_, error) -> exchange.onError(error));
            EventLoop.run(() -> exchange.cancelsOnClose(sent));
        });
        return exchange;
    }

    @Override
    public void close() {
        // Not shutdown(): a body that has closed its own client still has to release.
        requestPool.setKeepAliveTime(1, TimeUnit.MILLISECONDS);
        storePool.setKeepAliveTime(1, TimeUnit.MILLISECONDS);
    }

    private HttpRequest build(Request request) {
        var target = new StringBuilder(url).append("/v1");
        request.path().forEach(part -> target.append('/').append(encode(part)));
        char separator = '?';
        for (var parameter : request.query().entrySet()) {
            target.append(separator).append(parameter.getKey()).append('=').append(encode(parameter.getValue()));
            separator = '&';
        }
        var built = HttpRequest.newBuilder(URI.create(target.toString()));
        String secret = token.get();
        if (secret != null) {
            built.header("Authorization", "Bearer " + secret);
        }
        if (request.method().equals("POST")) {
            built.header("Content-Type", "application/json");
        }
        // A check is sent without its body, `{}`. The JDK would send that in a second packet, and a port that has
        // already responded by then closes the connection.
        return built.method(request.method(), BodyPublishers.noBody()).build();
    }

    private static String encode(String text) {
        return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20");
    }

    private TenureException broken(String cause) {
        return TenureException.unreachable(this, cause);
    }

    private TenureException translate(Throwable error) {
        TenureException certificateError = Tls.certificateError(this, error);
        if (certificateError != null) {
            return certificateError;
        }
        String reason = "the connection was lost";
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause instanceof TenureException known) {
                return TenureException.transientError(known.code(), known.getMessage()); // A file is being replaced.
            } else if (cause instanceof UnresolvedAddressException) {
                return broken("its host name does not resolve");
            } else if (cause instanceof ConnectException) {
                reason = "the connection was refused";
            }
        }
        // The JDK's message is omitted: it can quote what was sent or received.
        return broken(reason);
    }

    private interface SendAction {
        void run() throws IOException, InterruptedException;
    }

    /** One request and its response, complete or line by line. Its state belongs to the loop. */
    private final class Exchange implements Stream, BodySubscriber<Void> {
        private final CompletableFuture<Void> body = new CompletableFuture<>();
        private final ByteArrayOutputStream unread = new ByteArrayOutputStream();
        private final Consumer<String> line;
        private final Consumer<Json> response;
        private final Consumer<TenureException> failure;
        private Future<?> timer = EventLoop.NO_TIMER;
        private Future<?> sending = EventLoop.NO_TIMER;
        private ThreadPoolExecutor pool;
        private FutureTask<Void> queued;
        private Flow.Subscription subscription;
        private volatile int status;
        private boolean closed;

        Exchange(Consumer<String> line, Consumer<Json> response, Consumer<TenureException> failure) {
            this.line = line;
            this.response = response;
            this.failure = failure;
        }

        void send(ThreadPoolExecutor executor, SendAction work) {
            pool = executor;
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
            // After a complete response the connection is reused.
            if (!body.isDone()) {
                queued.cancel(true);
                pool.remove(queued);
                sending.cancel(true);
                if (subscription != null) {
                    subscription.cancel();
                }
            }
        }

        void fail(TenureException cause) {
            if (!closed) {
                close();
                failure.accept(cause);
            }
        }

        @Override
        public CompletionStage<Void> getBody() {
            return body;
        }

        @Override
        public void onSubscribe(Flow.Subscription newSubscription) {
            EventLoop.run(() -> {
                subscription = newSubscription;
                requestMore();
            });
        }

        private void requestMore() {
            if (closed) {
                subscription.cancel();
            } else {
                subscription.request(1);
            }
        }

        @Override
        public void onNext(List<ByteBuffer> buffers) {
            EventLoop.run(() -> {
                buffers.forEach(this::consume);
                if (!body.isDone()) {
                    requestMore();
                }
            });
        }

        private void consume(ByteBuffer buffer) {
            boolean byLine = line != null && status == 200;
            while (buffer.hasRemaining() && !closed) {
                byte next = buffer.get();
                if (byLine && next == '\n') {
                    line.accept(drain());
                } else if (unread.size() < (byLine ? MAX_LINE_BYTES : MAX_BODY_BYTES)) {
                    unread.write(next);
                } else {
                    fail(broken("its response is too long"));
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
                EventLoop.run(() -> fail(translate(error)));
                body.completeExceptionally(error);
            }
        }

        @Override
        public void onComplete() {
            body.complete(null);
            EventLoop.run(() -> {
                Json parsed = Json.parse(drain());
                if (status != 200) {
                    fail(TenureException.fromResponse(HttpPort.this, status, parsed));
                } else if (line != null) {
                    fail(broken("it closed the connection"));
                } else if (parsed == Json.INVALID) {
                    fail(broken("its response is not JSON, so it is not a Tenure port"));
                } else if (!closed) {
                    close();
                    response.accept(parsed);
                }
            });
        }
    }
}
