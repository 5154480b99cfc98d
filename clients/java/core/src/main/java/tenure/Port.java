package tenure;

import java.util.List;
import java.util.Map;
import java.util.function.Consumer;

/** One place that speaks the protocol. It is called on the {@link Loop}, and calls back there, always later. */
interface Port {
    /** The path is what follows {@code /v1}. */
    record Request(String method, List<String> path, Map<String, String> query) {
        static Request get(String... path) {
            return new Request("GET", List.of(path), Map.of());
        }
    }

    /** An answer that goes on. After {@code close} nothing is called back. */
    interface Stream {
        void close();
    }

    /** Calls back exactly once, after {@code millis} at the latest. */
    void ask(Request request, long millis, Consumer<Json> answer, Consumer<TenureException> failure);

    /** Gives each whole line, and then why no more come. */
    Stream open(Request request, Consumer<String> line, Consumer<TenureException> end);

    /** Lets this port's threads end as soon as they are idle. Thread-safe. */
    default void close() {}
}
