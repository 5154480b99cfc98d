package tenure;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;

/**
 * Elections inside this process, for tests and for development on any system. Its clients are the real ones; only the
 * port is replaced. It knows nothing of other processes, so never use it in production.
 */
public final class MemoryStore {
    private final MemoryPort port = new MemoryPort();
    private final AtomicInteger clients = new AtomicInteger();

    /** A store without elections. */
    public MemoryStore() {}

    /** A client that stands for one more process: its default id is {@code client-1}, {@code client-2} and so on. */
    public Client client() {
        return new Client(List.of(port), "client-" + clients.incrementAndGet());
    }

    /**
     * Ends the present tenure as an eviction does. The next candidate leads when the body has returned, or after the
     * lease. On return the leader has been told.
     *
     * @return whether anybody led
     */
    public boolean lose(String election) {
        return onLoop(() -> port.lose(election));
    }

    /**
     * Asks the leader to hand over. The next candidate leads when the body has returned. On return the leader has been
     * told.
     *
     * @return whether anybody led
     */
    public boolean handOver(String election) {
        return onLoop(() -> port.handOver(election));
    }

    /** The ids of all who lead or wait, in the order of their arrival. */
    public List<String> candidates(String election) {
        return onLoop(() -> port.candidates(election));
    }

    private static <T> T onLoop(Supplier<T> event) {
        var done = new CompletableFuture<T>();
        EventLoop.run(() -> {
            T result = event.get();
            EventLoop.run(() -> done.complete(result)); // After the line that the event has queued.
        });
        return done.join();
    }
}
