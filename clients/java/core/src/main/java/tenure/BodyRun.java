package tenure;

import java.lang.System.Logger.Level;
import java.util.function.Consumer;

/** One run of a body, on a thread of its own. */
final class BodyRun implements Runnable {
    /** Called on the {@link EventLoop}. A body has finished if its caller should get what it returned or threw. */
    interface Listener {
        void onBodyReturned(boolean began, boolean finished, Throwable thrown);
    }

    /** Called on the {@link EventLoop}. Finds out whether the port has kept the tenure beyond the body's lease. */
    interface TenureCheck {
        void confirm(Consumer<Boolean> onResult);
    }

    private static final ThreadLocal<BodyRun> CURRENT = new ThreadLocal<>();

    private final Ports ports;
    private final CandidateSpec spec;
    private final Body<?> body;
    private final Leadership leadership;
    private final Listener listener;
    private final TenureCheck tenureCheck;

    BodyRun(
            Ports ports,
            CandidateSpec spec,
            Body<?> body,
            Leadership leadership,
            Listener listener,
            TenureCheck tenureCheck) {
        this.ports = ports;
        this.spec = spec;
        this.body = body;
        this.leadership = leadership;
        this.listener = listener;
        this.tenureCheck = tenureCheck;
    }

    /** Logs if the calling thread, which is about to wait for this election, runs a body that holds it. */
    static void warnIfNested(Ports ports, String election) {
        BodyRun outer = CURRENT.get();
        if (outer != null && outer.ports == ports && outer.spec.election().equals(election)) {
            String text = "this thread is waiting for a lock that it already holds; locks are not reentrant";
            EventLoop.log(Level.WARNING, text + " (election " + election + ")", null);
        }
    }

    @Override
    public void run() {
        CURRENT.set(this);
        boolean began = leadership.enter();
        Throwable thrown = began ? invokeBody() : null;
        boolean finished = leadership.leave();
        boolean isLost = began && !finished && leadership.isLostUnnoticed();
        if (spec.isDirectCall() && (isLost || began && !finished && leadership.hasExpiredUnnoticed())) {
            EventLoop.run(() -> tenureCheck.confirm(
                    isKept -> listener.onBodyReturned(true, true, isKept ? thrown : withLoss(thrown))));
            return;
        }
        try {
            if (isLost) {
                // On this thread: a program that exits after its call would not wait for the log's thread.
                System.getLogger("tenure").log(Level.WARNING, describeLoss());
            }
        } finally {
            EventLoop.run(() -> listener.onBodyReturned(began, finished, thrown));
        }
    }

    private Throwable invokeBody() {
        try {
            body.run(leadership);
            return null;
        } catch (Throwable e) {
            return e;
        }
    }

    /** The loss never replaces the body's own exception. */
    private Throwable withLoss(Throwable thrown) {
        var loss = new LockLostException(describeLoss());
        if (thrown == null) {
            return loss;
        }
        thrown.addSuppressed(loss);
        return thrown;
    }

    private String describeLoss() {
        return "lock was lost before the work ended; another process may have held it meanwhile (election "
                + spec.election() + ", token " + Long.toUnsignedString(leadership.token()) + ")";
    }
}
