package tenure.support;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** What the threads of a test have done, in order. */
public final class Events {
    private static final long TIMEOUT_SECONDS = 60;

    private final BlockingQueue<String> queue = new LinkedBlockingQueue<>();

    public void add(String event) {
        queue.add(event);
    }

    public void expect(String... events) throws InterruptedException {
        for (String event : events) {
            assertEquals(event, queue.poll(TIMEOUT_SECONDS, TimeUnit.SECONDS));
        }
    }

    /** Expects no event for half a second. */
    public void expectNothing() throws InterruptedException {
        assertNull(queue.poll(500, TimeUnit.MILLISECONDS));
    }

    public static void until(String what, Callable<Boolean> condition) {
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(TIMEOUT_SECONDS);
        try {
            while (!condition.call()) {
                if (System.nanoTime() - end > 0) {
                    throw new AssertionError("timed out waiting until " + what);
                }
                Thread.sleep(20);
            }
        } catch (Exception e) {
            throw new AssertionError(what, e);
        }
    }

    public static <T> CompletableFuture<T> inBackground(Callable<T> work) {
        var result = new CompletableFuture<T>();
        var thread = new Thread(() -> {
            try {
                result.complete(work.call());
            } catch (Exception | AssertionError e) {
                result.completeExceptionally(e);
            }
        });
        thread.setDaemon(true);
        thread.start();
        return result;
    }
}
