package tenure;

import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;

/** The ports of one client, and whether any responds. Used on the {@link EventLoop}. */
final class Ports {
    private final List<Port> all;
    private final Set<Runnable> active = new HashSet<>();
    private boolean closed;
    private int lastGood;
    private boolean outageLogged;

    Ports(List<Port> all) {
        this.all = List.copyOf(all);
    }

    /** Registers what {@link #close} must stop. Returns false if this is closed already. Thread-safe. */
    synchronized boolean onClose(Runnable stop) {
        return !closed && active.add(stop);
    }

    synchronized void forget(Runnable stop) {
        active.remove(stop);
    }

    synchronized boolean isClosed() {
        return closed;
    }

    /** Blocks, so it is not called on the loop. */
    void close() {
        List<Runnable> stops;
        synchronized (this) {
            closed = true;
            stops = List.copyOf(active);
        }
        stops.forEach(Runnable::run);
        PendingReleases.await(this);
        all.forEach(Port::close);
    }

    /** Begins with the first port, which should be the nearest. */
    Picker fromFirst() {
        return new Picker(0);
    }

    /** For short calls, which should not wait for a dead port each time. */
    Picker fromLastGood() {
        return new Picker(lastGood);
    }

    /** Goes through the ports in turn. */
    final class Picker {
        private final Set<Port> rejecting = new HashSet<>();
        /** The latest error of each port that has given one since the last success. */
        private final Map<Port, TenureException> errors = new HashMap<>();

        private boolean hasConnected;
        private int index;
        /** Failures since {@link #resetBackoff}. */
        private int failures;
        /** Failures since a port last responded without a server error. They decide when an outage is logged. */
        private int consecutiveErrors;

        private Picker(int index) {
            this.index = index;
        }

        Port port() {
            return all.get(index);
        }

        /** No backoff within a pass over the ports; after it, a jittered one. */
        long backoffMillis() {
            boolean passEnded = failures > 0 && failures % all.size() == 0;
            return passEnded ? ThreadLocalRandom.current().nextLong(100, 400) : 0;
        }

        int failures() {
            return failures;
        }

        boolean triedAll() {
            return failures >= all.size();
        }

        /** Whether all ports but the current one have failed. */
        boolean isLastUntried() {
            return failures + 1 >= all.size();
        }

        /** An access error is final only if every port gives one, and none has worked before. */
        boolean mayRetry(TenureException cause) {
            if (!cause.isAccessError()) {
                return cause.retryable();
            }
            boolean isNew = rejecting.add(port());
            boolean mayRetry = hasConnected || rejecting.size() < all.size();
            if (isNew && mayRetry) {
                EventLoop.log(Level.WARNING, cause.getMessage() + ". Trying the next port", null);
            }
            return mayRetry;
        }

        /** Records the current port's error, and returns the one to report: that of a port that responded, if any. */
        TenureException mainCause(TenureException last) {
            errors.put(port(), last);
            return last.isResponse()
                    ? last
                    : errors.values().stream()
                            .filter(TenureException::isResponse)
                            .findAny()
                            .orElse(last);
        }

        void responded() {
            errors.clear();
            hasConnected = true;
            consecutiveErrors = 0;
            lastGood = index;
            if (outageLogged) {
                outageLogged = false;
                EventLoop.log(Level.INFO, "reconnected to Tenure at " + port(), null);
            }
        }

        /** A response alone does not reset the backoff: a port may disconnect after each first line. */
        void resetBackoff() {
            failures = 0;
        }

        /** Moves to the next port. Returns the {@link #mainCause}. */
        TenureException failed(TenureException cause) {
            TenureException mainCause = mainCause(cause);
            failures++;
            index = (index + 1) % all.size();
            if (cause.status() > 0 && cause.status() < 500) {
                consecutiveErrors = 0;
            } else if (cause.retryable() && ++consecutiveErrors > all.size() && !outageLogged) {
                outageLogged = true;
                EventLoop.log(Level.WARNING, allUnreachable(mainCause).getMessage() + ". Retrying", null);
            }
            return mainCause;
        }
    }

    static TenureException allUnreachable(TenureException last) {
        String noResponse = "no Tenure port is available (" + last.getMessage()
                + "). Start `tenure agent` or `tenure node --http`, or correct TENURE_HTTP";
        // A port that responded has named the cause, and given its advice.
        return TenureException.transientError(
                TenureException.UNREACHABLE, last.status() > 0 ? last.getMessage() : noResponse);
    }
}
