package tenure;

import java.time.Duration;

/** One run of a body within a tenure. Any thread may use it. */
public final class Leadership {
    private final Object lock = new Object();
    private final long token;
    private final long stopMillis;
    private Deadline deadline;
    /** The deadline of the tenure, which a renewal extends even after this leadership has expired. */
    private Deadline tenureDeadline;

    private Thread thread;
    private boolean stopped;
    /** The body has learned of the stop, from a check or from its interrupt. */
    private boolean stopSeen;

    /** The body returned after its deadline. */
    private boolean expired;

    private boolean handsOver;
    private volatile RunResult reported;

    Leadership(long token, Deadline deadline, long stopMillis) {
        this.token = token;
        this.deadline = deadline;
        tenureDeadline = deadline;
        this.stopMillis = stopMillis;
    }

    /** The number of the tenure; every later one is higher. Send it with each write, and let the resource compare. */
    public long token() {
        return token;
    }

    /**
     * Whether the body may take another step. It only reads the clock, so call it before each effect.
     *
     * <p>It is false from the moment at which the body is told to stop, and stays false. By then the body's thread has
     * had its one interrupt.
     */
    public boolean check() {
        synchronized (lock) {
            stopSeen |= !isActive();
            return !stopped;
        }
    }

    /** As {@link #check}, but does not count as the body having seen the stop. */
    boolean isActive() {
        synchronized (lock) {
            // After a pause the body may run before the timer does.
            if (deadline.left() <= stopMillis) {
                stop();
            }
            return !stopped;
        }
    }

    /** How long no other candidate can lead. A body that was told to stop may use this time to clean up. */
    public Duration remaining() {
        synchronized (lock) {
            long left = deadline.left();
            stopSeen |= left <= stopMillis;
            return Duration.ofMillis(left);
        }
    }

    /** Tells the body to stop. Once it has returned, the next candidate leads, and this one contends again. */
    public void handOver() {
        synchronized (lock) {
            handsOver = true;
            stop();
        }
    }

    /**
     * Sets the result that {@code tenure jobs} shows for a single attempt, in place of the body's. This is for a body
     * that only guards work on another thread.
     *
     * @param error why the work failed, or null if it succeeded
     */
    public void reportResult(Throwable error) {
        reported = RunResult.of(error);
    }

    /** As {@link #reportResult}, for work whose outcome is hidden. Such a run meets the job's deadline. */
    public void reportUnknownResult() {
        reported = RunResult.UNKNOWN;
    }

    RunResult reported() {
        return reported;
    }

    @Override
    public String toString() {
        return "Leadership[token=" + Long.toUnsignedString(token) + "]";
    }

    /** Makes the calling thread the body's. Returns whether the body may start. */
    boolean enter() {
        synchronized (lock) {
            boolean allowed = isActive();
            thread = Thread.currentThread();
            return allowed;
        }
    }

    /** Ends the run, also for threads that kept this object. Returns whether the body finished without a stop. */
    boolean leave() {
        synchronized (lock) {
            thread = null;
            // A body that has consumed its interrupt has seen the stop.
            stopSeen |= stopped && !Thread.interrupted();
            boolean finished = isActive();
            stopped = true;
            expired = deadline.left() == 0;
            deadline = Deadline.past();
            return finished;
        }
    }

    /** Whether the tenure has run out, and the body has not seen the stop. */
    boolean isLostUnnoticed() {
        synchronized (lock) {
            return !stopSeen && tenureDeadline.left() == 0;
        }
    }

    /** After {@link #leave}: as {@link #isLostUnnoticed}, but also true if the tenure was renewed too late. */
    boolean hasExpiredUnnoticed() {
        synchronized (lock) {
            return !stopSeen && expired;
        }
    }

    void stop() {
        synchronized (lock) {
            if (!stopped && thread != null) {
                thread.interrupt();
            }
            stopped = true;
        }
    }

    /** Moves the deadline, unless it has passed: an expired leadership is never revived. */
    void setDeadline(Deadline next) {
        synchronized (lock) {
            tenureDeadline = next;
            if (deadline.left() > 0) {
                deadline = next;
            } else {
                stop();
            }
        }
    }

    long millisUntilStop() {
        synchronized (lock) {
            return deadline.left() - stopMillis;
        }
    }

    boolean handsOver() {
        synchronized (lock) {
            return handsOver;
        }
    }
}
