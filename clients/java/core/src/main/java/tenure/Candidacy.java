package tenure;

import java.lang.System.Logger.Level;
import java.util.Arrays;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Future;
import java.util.function.Consumer;

/**
 * One call of {@code lead}: decides when the body runs, and when leadership is released. Confined to the
 * {@link EventLoop}; every event updates the state and ends in {@link #reconcile}.
 */
final class Candidacy implements Registration.Listener {
    /** The tenure that was granted to this candidate. */
    private static final class Grant {
        final long token;
        Deadline deadline = Deadline.past();
        /** The last registration that held it, through which it is released. */
        Registration registration;
        /** The resume key, which moves it to another port. */
        String key;
        /** No body may start under it any more. */
        boolean ending;
        /** Later checks are ignored. */
        boolean lost;
        /** When to give up if ports accept the key, but no check succeeds and no body runs. */
        Deadline idleUntil;

        Grant(long token) {
            this.token = token;
        }
    }

    private final CompletableFuture<Outcome> end = new CompletableFuture<>();
    private final ClassLoader loader = Thread.currentThread().getContextClassLoader();
    private final CandidateSpec spec;
    private final Body<?> body;
    private final Ports ports;
    private final Deadline calledAt = Deadline.in(0);
    private Ports.Picker picker;
    private Attempt attempt;
    private Registration registration;
    private Grant grant;
    private Leadership running;
    private volatile Thread thread;
    private Future<?> stopTimer = EventLoop.NO_TIMER;
    private Future<?> deadlineTimer = EventLoop.NO_TIMER;
    private boolean hasBegun;
    /** False while an earlier caller's release may still get this one refused as a duplicate. */
    private boolean mayContend;
    /** Set if the caller has left before the release. */
    private CompletableFuture<Void> pendingRelease;
    /** Set once a body has outlasted its lease. Completes when it is known whether the port kept the tenure. */
    private CompletableFuture<Void> confirmation;
    /** Stays set after the last release. */
    private boolean releasing;

    // The earliest times for leaving a port that does not renew, for warning of a switch, and for the next PUT.
    private Deadline nextMove = Deadline.past();
    private Deadline nextWarning = Deadline.past();
    private Deadline holdOff = Deadline.past();
    private RunResult result;

    private String lastLoggedError = "";
    /** Set once the candidacy should end. */
    private Outcome outcome;

    private Throwable error;

    Candidacy(Ports ports, CandidateSpec spec, Body<?> body) {
        this.ports = ports;
        this.spec = spec;
        this.body = body;
    }

    void start() {
        EventLoop.run(() -> {
            picker = spec.singleAttempt() ? ports.fromLastGood() : ports.fromFirst();
            attempt = new Attempt(ports, picker, spec, calledAt);
            if (attempt.hasDeadline()) {
                deadlineTimer = EventLoop.after(attempt.untilDeadline() + 1, this::reconcile);
            }
            EventLoop.await(PendingReleases.ofCandidate(spec), attempt.releaseWait(), () -> {
                mayContend = true;
                reconcile();
            });
        });
    }

    void stop() {
        EventLoop.run(() -> {
            finishWith(Outcome.STOPPED, null);
            reconcile();
        });
    }

    /** Called by the thread that will wait for the end. */
    void warnIfNested() {
        if (!spec.singleAttempt() || spec.waitMillis() > 0) {
            BodyRun.warnIfNested(ports, spec.election());
        }
    }

    /** Completes on the loop: after the release, unless it is a single attempt whose body never began. */
    CompletableFuture<Outcome> end() {
        return end;
    }

    /** Whether the body cannot return before the caller does: it is the caller, or waits for the shutdown hooks. */
    boolean waitingWouldDeadlock() {
        Thread bodyThread = thread;
        return bodyThread == Thread.currentThread()
                || bodyThread != null
                        && Arrays.stream(bodyThread.getStackTrace())
                                .anyMatch(frame -> frame.getClassName().equals("java.lang.Shutdown"));
    }

    private void finishWith(Outcome newOutcome, Throwable cause) {
        if (outcome == null) {
            outcome = newOutcome;
        }
        if (error == null) {
            error = cause;
        }
    }

    /** Does what the state calls for: releases, opens a registration, starts the body, or tells it to stop. */
    private void reconcile() {
        stopTimer.cancel(false);
        if (spec.singleAttempt() && !hasBegun && running == null) {
            endIfGivenUp();
        }
        if (releasing) {
            return;
        }
        boolean leaving = outcome != null || grant != null && grant.ending;
        if (confirmation != null && (leaving || hasLease())) {
            confirmation.complete(null);
        }
        boolean resumable = grant != null && grant.key != null;
        boolean held = grant != null && registration != null && registration.holds(grant.token);
        // Only a port that holds the tenure can release it, so a tenure that is moving gets one pass to arrive.
        if (running == null && leaving && (held || !resumable || picker.triedAll())) {
            release();
            return;
        }
        // Resume even while the body is stopping, so that no other candidate leads before it has returned.
        if (mayContend && registration == null && (grant == null || resumable)) {
            registration = new Registration(picker.port(), spec, attempt, this);
            long delay = Math.max(picker.backoffMillis(), holdOff.left());
            registration.open(
                    delay, resumable ? grant.key : null, resumable && grant.deadline.left() > 0, !picker.triedAll());
        }
        if (running == null && !leaving && held && grant.deadline.left() > stopTime()) {
            runBody();
        }
        if (running != null && leaving) {
            running.stop();
        } else if (running != null && running.isActive()) {
            stopTimer = EventLoop.after(running.millisUntilStop(), this::reconcile);
        }
    }

    /** No body has begun, so the caller need not wait for the release. */
    private void endIfGivenUp() {
        // A job finishes its PUT and its first check, or its slot would be spent without a run.
        boolean mayHaveSlot = spec.slot() != null && (grant != null || registration != null && registration.wasSent());
        if (outcome == null && attempt.hasDeadline() && attempt.untilDeadline() == 0 && !mayHaveSlot) {
            finishWith(Outcome.STOPPED, attempt.waitEnded());
        }
        if (outcome != null) {
            result = spec.options().reportsResult() ? RunResult.NOT_STARTED : null;
            if (!end.isDone()) {
                pendingRelease = attempt.addPendingRelease();
            }
            complete();
        }
    }

    private long stopTime() {
        return registration.ttl() / 5;
    }

    private void runBody() {
        running = new Leadership(grant.token, grant.deadline, stopTime());
        var run = new BodyRun(ports, spec, body, running, this::onBodyReturned, this::confirmTenure);
        thread = EventLoop.thread("tenure-" + spec.election(), run);
        thread.setContextClassLoader(loader);
        try {
            thread.start();
        } catch (OutOfMemoryError e) {
            EventLoop.run(() -> onBodyReturned(false, false, e));
        }
    }

    private boolean hasLease() {
        return grant != null && grant.deadline.left() > 0;
    }

    /**
     * A port keeps the tenure of a process that is only paused. So an expired lease is no loss if the next check
     * succeeds under the same token. The timeout allows for one that was in flight during the pause.
     */
    private void confirmTenure(Consumer<Boolean> onResult) {
        confirmation = new CompletableFuture<>();
        long timeout = Registration.REQUEST_TIMEOUT + Math.min(spec.ttl() / 4, Registration.RETRY_STORE_TIMEOUT);
        EventLoop.await(confirmation, timeout, () -> onResult.accept(hasLease()));
        reconcile();
    }

    private void onBodyReturned(boolean began, boolean finished, Throwable thrown) {
        hasBegun |= began;
        grant.ending |= running.handsOver();
        if (began && spec.singleAttempt()) {
            result = running.reported();
            if (result == null && spec.options().reportsResult()) {
                result = finished || thrown != null ? RunResult.of(thrown) : RunResult.STOPPED;
            }
        }
        running = null;
        thread = null;
        if (finished || thrown instanceof Error) {
            if (began && !spec.singleAttempt()) {
                result = RunResult.of(thrown);
            }
            outcome = Outcome.FINISHED;
            error = thrown;
        } else if (thrown != null && !(thrown instanceof InterruptedException)) {
            // Libraries turn an interrupt into exceptions of their own: that is no reason to end the campaign.
            EventLoop.log(Level.WARNING, "the body of " + spec + " failed after it was told to stop", thrown);
        }
        if (began && spec.singleAttempt()) {
            finishWith(Outcome.STOPPED, null);
        }
        reconcile();
    }

    /** Releases the current registration, and also the one that last held the tenure, if that is another. */
    private void release() {
        releasing = true;
        Registration last = registration;
        Registration holder = grant == null || last != null && last.holds(grant.token) ? null : grant.registration;
        if (grant != null) {
            attempt.onTenureReleased();
        }
        boolean mayHaveUnreadPromise = grant == null || spec.singleAttempt() && !hasBegun;
        boolean retries = mayHaveUnreadPromise || grant.deadline.left() > 0 || result != null && spec.singleAttempt();
        registration = null;
        grant = null;
        release(last, retries, () -> release(holder, retries, this::onReleased));
    }

    private void release(Registration registration, boolean retries, Runnable then) {
        if (registration == null) {
            then.run();
        } else {
            registration.release(result, retries ? ports.fromLastGood() : null, then);
        }
    }

    private void onReleased() {
        if (pendingRelease != null) {
            pendingRelease.complete(null);
        }
        if (outcome != null) {
            complete();
        } else {
            releasing = false;
            reconcile();
        }
    }

    private void complete() {
        attempt.close();
        deadlineTimer.cancel(false);
        if (error != null) {
            // Wrapped, or the future would treat a body's CancellationException as its own cancellation.
            end.completeExceptionally(new CompletionException(error));
        } else {
            end.complete(outcome);
        }
    }

    @Override
    public void onRegistered() {
        picker.responded();
    }

    @Override
    public void onElected(long token) {
        if (grant == null) {
            grant = new Grant(token);
        }
        if (grant.token == token) {
            grant.registration = registration;
        } else {
            lose();
        }
        reconcile();
    }

    @Override
    public void onGranted(long token, Json line, Deadline until) {
        onElected(token);
        if (grant != null && grant.token == token && !grant.lost) {
            extend(line, until);
            reconcile();
        }
    }

    private void extend(Json response, Deadline until) {
        lastLoggedError = "";
        grant.idleUntil = null;
        setDeadline(grant.deadline.max(until));
        if (grant.deadline.left() > 0) {
            attempt.onLease();
        }
        if (!response.text("resume").isEmpty()) {
            grant.key = response.text("resume");
        }
    }

    @Override
    public void onHandOver(long token) {
        if (grant != null && grant.token == token) {
            grant.ending = true;
            reconcile();
        }
    }

    @Override
    public void onLost(long token) {
        if (grant != null && grant.token == token) {
            lose();
            reconcile();
        }
    }

    private void lose() {
        grant.lost = true;
        grant.ending = true;
        grant.key = null;
        setDeadline(Deadline.past());
    }

    private void setDeadline(Deadline deadline) {
        grant.deadline = deadline;
        if (running != null) {
            running.setDeadline(deadline);
        }
    }

    @Override
    public void onChecked(long token, Json response, Deadline until) {
        picker.resetBackoff();
        if (grant == null || grant.token != token || grant.lost) {
            return;
        }
        Long current = response.flag("leads") ? response.number("token") : null;
        if (current == null) {
            setDeadline(Deadline.past());
        } else if (current != token) {
            lose();
        } else {
            extend(response, until);
        }
        // The port responds, but probably has no quorum. Move while there is time, once per lease.
        if (grant.key != null && grant.deadline.left() < registration.ttl() / 2 && nextMove.left() == 0) {
            nextMove = Deadline.in(registration.ttl());
            registration.fail(
                    TenureException.unreachable(picker.port(), "it has not renewed the lease for half its length"));
        }
        reconcile();
    }

    @Override
    public boolean onCheckFailed(int consecutiveFailures) {
        // Without a key only this registration keeps the tenure, and the deadline keeps that safe.
        boolean hasTime = grant != null && grant.deadline.left() > 0;
        return grant != null && grant.key != null || consecutiveFailures > 1 && !hasTime;
    }

    @Override
    public void onBroken(TenureException cause) {
        boolean sent = registration.wasSent();
        boolean accepted = registration.wasAccepted();
        registration = null;
        if (accepted && nextWarning.left() == 0) {
            nextWarning = Deadline.in(spec.ttl());
            EventLoop.log(Level.WARNING, spec + " is switching ports: " + cause.getMessage(), null);
        }
        if (grant != null && grant.key != null) {
            onResumeFailed(cause);
            if (accepted) {
                giveUpIfIdle(cause);
            }
        } else if (grant != null) {
            grant.ending = true;
        } else if (spec.singleAttempt()) {
            Attempt.End ending = attempt.onFailed(cause, sent);
            if (ending != null) {
                finishWith(ending.outcome(), ending.error());
            }
        } else if (!isRetryable(cause)) {
            finishWith(Outcome.STOPPED, cause);
        } else if (cause.rejectsId() && !cause.is(lastLoggedError)) {
            lastLoggedError = cause.code();
            EventLoop.log(Level.WARNING, spec + " is retrying: " + cause.getMessage(), null);
        }
        picker.failed(cause);
        reconcile();
    }

    /** Each resume renews the lease, which would keep others out although no body can run here. */
    private void giveUpIfIdle(TenureException cause) {
        if (running != null || grant.deadline.left() > 0) {
            grant.idleUntil = null;
        } else if (grant.idleUntil == null) {
            grant.idleUntil = Deadline.in(spec.ttl());
        } else if (grant.idleUntil.left() == 0) {
            String text = spec + " is releasing leadership after failed lease checks: " + cause.getMessage();
            EventLoop.log(Level.WARNING, text, null);
            holdOff = Deadline.in(spec.ttl());
            lose();
        }
    }

    private void onResumeFailed(TenureException cause) {
        boolean isLate = grant.deadline.left() == 0;
        // A single attempt must not retry forever, and a store that cannot resume never reports tenure_over.
        if (cause.is("tenure_over") || isLate && (cause.is("no_resume") || spec.singleAttempt() && running == null)) {
            lose();
        } else if (!isRetryable(cause)) {
            grant.key = null;
            finishWith(Outcome.STOPPED, cause);
        }
    }

    private boolean isRetryable(TenureException cause) {
        return picker.mayRetry(cause) || cause.rejectsId();
    }
}
