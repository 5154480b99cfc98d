package tenure;

import java.lang.System.Logger.Level;
import java.util.concurrent.CompletableFuture;

/**
 * Decides how long a single attempt's requests may take, and whether it retries, is skipped, or fails. It does not
 * limit a campaign that contends for ever. Confined to the {@link EventLoop}. All times are in milliseconds.
 */
final class Attempt {
    /** How the attempt ends. The error may be null. */
    record End(Outcome outcome, TenureException error) {}

    /** One address may be a load balancer for several ports, so a single attempt tries at least this many times. */
    private static final int MIN_TRIES = 3;
    /** How long a call may go on after its wait, to connect and to hear from the store. */
    private static final long WAIT_OVERRUN = 900;
    /** Lets a port's own error, which names the cause, arrive before the call's deadline. */
    private static final long RESPONSE_MARGIN = 150;

    private static final String WAIT_ENDED = "the wait ended before the store answered";

    private final Ports ports;
    private final CandidateSpec spec;
    private final Ports.Picker picker;
    private final FailedPut failedPut;
    private final Deadline waitUntil;
    /** The end of the whole call, if {@link #hasDeadline}. */
    private final Deadline deadline;
    /** Otherwise, the end of its retries. */
    private final Deadline giveUp;

    private TenureException lastError;
    private boolean hasWaitedForId;
    /** A slot may be recorded for this candidate although its body has not run. */
    private boolean inDoubt;
    /** An earlier request may have won the election, although its response never arrived. */
    private boolean mayHaveWon;

    Attempt(Ports ports, Ports.Picker picker, CandidateSpec spec, Deadline start) {
        this.ports = ports;
        this.spec = spec;
        this.picker = picker;
        failedPut = new FailedPut(ports, spec);
        waitUntil = start.plus(spec.waitMillis());
        deadline = waitUntil.plus(WAIT_OVERRUN);
        giveUp = waitUntil.plus(Math.min(spec.ttl(), Registration.RETRY_STORE_TIMEOUT));
    }

    /** Whether the wait limits the whole call. A job whose slot is in doubt goes on, to learn what became of it. */
    boolean hasDeadline() {
        return spec.waitMillis() > 0 && spec.isDirectCall() && !(spec.slot() != null && (mayHaveWon || inDoubt));
    }

    long untilDeadline() {
        return deadline.left();
    }

    /** How long the next {@code PUT} may wait for its turn. */
    long waitMillis() {
        return hasDeadline() || hasWaitedForId ? waitUntil.left() : spec.waitMillis();
    }

    long backoff(long usual) {
        return hasDeadline() ? Math.min(usual, waitUntil.left()) : usual;
    }

    /** A frozen port must not take all the time while another address is untried. */
    long probeTimeout(long usual) {
        return hasDeadline() && !picker.isLastUntried() ? Math.min(usual, deadline.left() / 2) : usual;
    }

    long storeTimeout(long usual) {
        return hasDeadline() ? Math.min(usual, Math.max(deadline.left() - RESPONSE_MARGIN, RESPONSE_MARGIN)) : usual;
    }

    /** How long to wait for an earlier caller's release. Half of the call's time is left for the request. */
    long releaseWait() {
        long usual = PendingReleases.maxWaitMillis;
        return hasDeadline() ? Math.min(usual, deadline.left() / 2) : usual;
    }

    /** Returns what to complete when the release has ended. */
    CompletableFuture<Void> addPendingRelease() {
        var done = new CompletableFuture<Void>();
        PendingReleases.add(ports, spec, done);
        return done;
    }

    void onLease() {
        failedPut.onLease();
    }

    /** A tenure was given up. A later refusal may be caused by it. */
    void onTenureReleased() {
        inDoubt = true;
    }

    void close() {
        failedPut.end();
    }

    TenureException waitEnded() {
        String cause = lastError == null ? "" : Ports.allUnreachable(lastError).getMessage();
        String election = " (election " + spec.election() + ")";
        // A port's own error may have the same words.
        String message = cause.contains(WAIT_ENDED)
                ? cause + election
                : WAIT_ENDED + election + (cause.isEmpty() ? "" : ": " + cause);
        return TenureException.transientError(TenureException.UNREACHABLE, message);
    }

    /**
     * Returns null to retry. A refusal counts as a skip only if it cannot have been caused by an earlier request of
     * this attempt whose response was lost.
     *
     * @param sent whether the {@code PUT} may have reached the store
     */
    End onFailed(TenureException cause, boolean sent) {
        if (cause.status() == 0 || cause.status() >= 500) {
            boolean failed = sent && !cause.isAccessError();
            failedPut.onFailure(failed);
            mayHaveWon |= failed && !cause.is("no_quorum"); // That response never follows a recorded slot.
            lastError = picker.mainCause(cause);
        }
        if (cause.is("duplicate") && waitUntil.left() > 0) {
            hasWaitedForId = true;
            return null; // Another caller of this process has its turn.
        }
        boolean exhausted = picker.isLastUntried()
                && (hasDeadline() ? waitUntil.left() == 0 : giveUp.left() == 0 && picker.failures() + 1 >= MIN_TRIES);
        if (cause.is("duplicate") && failedPut.mayHoldId()) {
            // Probably this attempt's earlier request, which its port is about to withdraw.
            if (!exhausted) {
                return null;
            }
            if (hasDeadline()) {
                return new End(Outcome.STOPPED, waitEnded());
            }
            inDoubt = true;
        }
        if (cause.is("not_elected") || cause.is("slot_taken") || cause.rejectsId()) {
            return onRefused(cause);
        }
        if (!picker.mayRetry(cause)) {
            return new End(Outcome.STOPPED, cause);
        }
        lastError = picker.mainCause(cause);
        if (!exhausted) {
            return null;
        }
        return new End(Outcome.STOPPED, hasDeadline() ? waitEnded() : Ports.allUnreachable(lastError));
    }

    private End onRefused(TenureException cause) {
        if (cause.namesOtherSlot(spec.slot()) && spec.options().reportsResult()) {
            EventLoop.log(Level.WARNING, spec + " is skipping its slot: " + cause.getMessage(), null);
        }
        // The conflict may be with this candidate's own earlier request, and then nobody does the work.
        inDoubt |= mayHaveWon && (failedPut.mayHoldId() || spec.slot() != null);
        String message = "the body of " + spec + " has not run, and perhaps no other has: an earlier request"
                + " was cut off, and now " + cause.getMessage();
        return new End(Outcome.SKIPPED, inDoubt ? TenureException.permanent("unknown_outcome", message) : null);
    }
}
