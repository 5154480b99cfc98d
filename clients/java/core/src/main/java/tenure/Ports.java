package tenure;

import java.lang.System.Logger.Level;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;

/** The ports of one client, and whether any answers. Used on the {@link Loop}. */
final class Ports {
    private final List<Port> all;
    private final Set<Runnable> active = new HashSet<>();
    private boolean closed;
    private int lastGood;
    private boolean silent;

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
        all.forEach(Port::close);
    }

    int size() {
        return all.size();
    }

    /** Begins with the first port, which should be the nearest. */
    Search fromFirst() {
        return new Search(0);
    }

    /** For what is over soon, and should not wait each time for a port that is gone. */
    Search fromLastGood() {
        return new Search(lastGood);
    }

    /** Goes through the ports in turn. */
    final class Search {
        private int index;
        private int failures;
        private int unanswered;

        private Search(int index) {
            this.index = index;
        }

        Port port() {
            return all.get(index);
        }

        /** No pause within a round; after it, one that keeps many clients from coming at once. */
        long pause() {
            boolean roundIsOver = failures > 0 && failures % all.size() == 0;
            return roundIsOver ? ThreadLocalRandom.current().nextLong(100, 400) : 0;
        }

        int failures() {
            return failures;
        }

        boolean triedAll() {
            return failures >= all.size();
        }

        void answered() {
            unanswered = 0;
            lastGood = index;
            if (silent) {
                silent = false;
                Loop.log(Level.INFO, "Tenure answers again at " + port(), null);
            }
        }

        /** An answer alone does not end the pauses: a port may hang up after each first line. */
        void works() {
            failures = 0;
        }

        void failed(TenureException why) {
            failures++;
            index = (index + 1) % all.size();
            if (why.status() > 0 && why.status() < 500) {
                unanswered = 0;
            } else if (why.retryable() && ++unanswered > all.size() && !silent) {
                silent = true;
                Loop.log(Level.WARNING, noAnswer(why).getMessage() + ". This client keeps trying", null);
            }
        }
    }

    static TenureException noAnswer(TenureException last) {
        return TenureException.passing(
                TenureException.UNREACHABLE,
                "no port of Tenure can serve (" + last.getMessage()
                        + "). Start a node with --http, or name its port in TENURE_HTTP");
    }
}
