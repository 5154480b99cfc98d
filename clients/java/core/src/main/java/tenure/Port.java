package tenure;

import java.util.List;
import java.util.Map;
import java.util.function.Consumer;

/** An endpoint of the protocol. It is called on the {@link EventLoop}, and calls back there, always later. */
interface Port {
    /** The path is what follows {@code /v1}. */
    record Request(String method, List<String> path, Map<String, String> query) {
        static Request get(String... path) {
            return new Request("GET", List.of(path), Map.of());
        }
    }

    /** A streaming response. There are no callbacks after {@code close}. */
    interface Stream {
        void close();
    }

    /** Calls back exactly once, after {@code millis} at the latest. */
    void call(Request request, long millis, Consumer<Json> response, Consumer<TenureException> failure);

    /** Delivers each complete line, and then the reason why the stream ended. */
    Stream open(Request request, Consumer<String> line, Consumer<TenureException> end);

    /** Lets this port's threads end as soon as they are idle. Thread-safe. */
    default void close() {}
}
