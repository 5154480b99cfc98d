package tenure;

import java.util.concurrent.TimeUnit;

/**
 * A deadline on two clocks. It has passed as soon as it has on either.
 *
 * <p>{@link System#nanoTime} stops while the machine is suspended, and reading {@code CLOCK_BOOTTIME} takes native
 * access, which the application would have to enable. The wall clock keeps running but can be set, so it may only
 * shorten a deadline.
 */
record Deadline(long monotonicNanos, long wallMillis) {
    static Deadline in(long millis) {
        return new Deadline(System.nanoTime(), System.currentTimeMillis()).plus(millis);
    }

    /** A deadline that has passed, however the wall clock is set later. */
    static Deadline past() {
        return in(-1);
    }

    Deadline plus(long millis) {
        return new Deadline(monotonicNanos + TimeUnit.MILLISECONDS.toNanos(millis), wallMillis + millis);
    }

    /** Whole milliseconds that are left. */
    long left() {
        long steady = TimeUnit.NANOSECONDS.toMillis(monotonicNanos - System.nanoTime());
        return Math.max(0, Math.min(steady, wallMillis - System.currentTimeMillis()));
    }

    Deadline max(Deadline other) {
        return other.left() > left() ? other : this;
    }
}
