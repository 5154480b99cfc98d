package tenure;

import java.lang.System.Logger.Level;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * The one thread that runs all campaigns and observers, so that their state needs no locks. Nothing that can
 * block runs on it: no file, no socket, no logger and no code of the application.
 */
final class EventLoop {
    /** A timer that is not set. */
    static final Future<?> NO_TIMER = CompletableFuture.completedFuture(null);

    private static final long IDLE_SECONDS = 20;
    private static final ScheduledThreadPoolExecutor THREAD =
            new ScheduledThreadPoolExecutor(1, work -> thread("tenure", work));
    private static final ThreadPoolExecutor LOG = pool("tenure-log", 1);

    static {
        THREAD.setRemoveOnCancelPolicy(true);
        THREAD.setKeepAliveTime(IDLE_SECONDS, TimeUnit.SECONDS);
        THREAD.allowCoreThreadTimeOut(true);
    }

    private EventLoop() {}

    static void run(Runnable work) {
        after(0, work);
    }

    static Future<?> after(long millis, Runnable work) {
        Runnable guarded = () -> {
            try {
                work.run();
            } catch (RuntimeException | Error e) {
                log(Level.ERROR, "the Tenure client has failed; please report this", e);
            }
        };
        return THREAD.schedule(guarded, millis, TimeUnit.MILLISECONDS);
    }

    /** Runs the work when the event has happened, or after {@code millis} if that is sooner. */
    static void await(CompletableFuture<?> event, long millis, Runnable work) {
        var done = new CompletableFuture<Void>();
        Future<?> timer = after(millis, () -> done.complete(null));
        event.thenRun(() -> done.complete(null));
        done.thenRun(() -> {
            timer.cancel(false);
            run(work);
        });
    }

    static void log(Level level, String message, Throwable cause) {
        if (LOG.getQueue().size() < 1000) {
            LOG.execute(() -> System.getLogger("tenure").log(level, message, cause));
        }
    }

    /** Idle threads end, so that an unclosed client leaks none. */
    static ThreadPoolExecutor pool(String name, int size) {
        var pool = new ThreadPoolExecutor(
                size, size, IDLE_SECONDS, TimeUnit.SECONDS, new LinkedBlockingQueue<>(), work -> thread(name, work));
        pool.allowCoreThreadTimeOut(true);
        return pool;
    }

    static Thread thread(String name, Runnable work) {
        var thread = new Thread(null, work, name, 0, false);
        thread.setDaemon(true);
        return thread;
    }
}
