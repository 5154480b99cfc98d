package tenure;

import java.util.concurrent.TimeUnit;

/**
 * A moment by two clocks, of which the first to get there counts.
 *
 * <p>{@link System#nanoTime} stands still while the machine sleeps, and Java 17 cannot read {@code CLOCK_BOOTTIME}.
 * The wall clock goes on in sleep but can be set, so it may only bring a deadline nearer.
 */
record Deadline(long steadyNanos, long wallMillis) {
    static Deadline in(long millis) {
        return new Deadline(System.nanoTime(), System.currentTimeMillis()).plus(millis);
    }

    /** A deadline that has passed, however the wall clock is set later. */
    static Deadline past() {
        return in(-1);
    }

    Deadline plus(long millis) {
        return new Deadline(steadyNanos + TimeUnit.MILLISECONDS.toNanos(millis), wallMillis + millis);
    }

    /** Whole milliseconds that are left. */
    long left() {
        long steady = TimeUnit.NANOSECONDS.toMillis(steadyNanos - System.nanoTime());
        return Math.max(0, Math.min(steady, wallMillis - System.currentTimeMillis()));
    }

    Deadline orLater(Deadline other) {
        return other.left() > left() ? other : this;
    }
}
