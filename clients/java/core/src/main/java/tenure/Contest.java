package tenure;

import java.lang.System.Logger.Level;
import java.util.Arrays;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Future;

/**
 * One call of {@code lead}: decides when the body runs, and when leadership is released. Lives on the {@link Loop};
 * every event changes what is known and ends in {@link #decide}.
 */
final class Contest implements Link.Listener {
    /** A single attempt tries this often at least, since one address may stand for several ports. */
    private static final int MIN_TRIES = 3;

    /** The tenure that this candidate has heard of. */
    private static final class Grant {
        final long token;
        Deadline deadline = Deadline.past();
        /** Where it is released: the last link that held it. */
        Link link;
        /** With this it goes on at another port. */
        String key;
        /** No body may start under it any more. */
        boolean ending;
        /** No check counts any more. */
        boolean lost;
        /** When to give up if ports accept the key, but no check succeeds and no body runs. */
        Deadline idleUntil;

        Grant(long token) {
            this.token = token;
        }
    }

    private final CompletableFuture<Outcome> end = new CompletableFuture<>();
    private final ClassLoader loader = Thread.currentThread().getContextClassLoader();
    private final Application application;
    private final Body<?> body;
    private final Ports ports;
    private Ports.Search search;
    private Deadline giveUp;
    private Link link;
    private Grant grant;
    private Leadership running;
    private volatile Thread thread;
    private Future<?> alarm = Loop.NEVER;
    private boolean releasing;
    /** A slot may be recorded for this candidate although its body has not run. */
    private boolean inDoubt;

    /** An earlier request failed, and its port may not have withdrawn it yet. */
    private boolean mayBeRegistered;

    private Deadline nextMove = Deadline.past();
    private Deadline nextWarning = Deadline.past();
    private Deadline holdOff = Deadline.past();
    private RunResult result;
    private int unsupported;
    private String lastRefusal = "";
    /** Set once the contest is to end. */
    private Outcome outcome;

    private Throwable error;

    Contest(Ports ports, Application application, Body<?> body) {
        this.ports = ports;
        this.application = application;
        this.body = body;
    }

    void start() {
        Loop.run(() -> {
            search = application.once() ? ports.fromLastGood() : ports.fromFirst();
            giveUp = Deadline.in(application.patience() + Math.min(application.ttl(), Link.RETRY_STORE_TIMEOUT));
            decide();
        });
    }

    void stop() {
        Loop.run(() -> {
            conclude(Outcome.STOPPED, null);
            decide();
        });
    }

    /** Completes on the loop, after the release. */
    CompletableFuture<Outcome> end() {
        return end;
    }

    /** Whether the body cannot return before the caller does: it is the caller, or waits for the shutdown hooks. */
    boolean bodyWaitsForCaller() {
        Thread its = thread;
        return its == Thread.currentThread()
                || its != null
                        && Arrays.stream(its.getStackTrace())
                                .anyMatch(frame -> frame.getClassName().equals("java.lang.Shutdown"));
    }

    private void conclude(Outcome how, Throwable why) {
        if (outcome == null) {
            outcome = how;
        }
        if (error == null) {
            error = why;
        }
    }

    private void decide() {
        alarm.cancel(false);
        if (releasing || end.isDone()) {
            return;
        }
        boolean leaves = outcome != null || grant != null && grant.ending;
        boolean resumable = grant != null && grant.key != null;
        boolean held = grant != null && link != null && link.holds(grant.token);
        if (running == null && leaves && (held || !resumable || search.triedAll())) {
            release();
            return;
        }
        // Also while a body stops, so that a slow one keeps others out.
        if (link == null && (grant == null || resumable)) {
            link = new Link(search.port(), application, this);
            long delay = Math.max(search.pause(), holdOff.left());
            link.open(delay, resumable ? grant.key : null, resumable && grant.deadline.left() > 0, !search.triedAll());
        }
        if (running == null && !leaves && held && grant.deadline.left() > stopTime()) {
            runBody();
        }
        if (running != null && leaves) {
            running.stop();
        } else if (running != null && running.check()) {
            alarm = Loop.after(running.millisUntilStop(), this::decide);
        }
    }

    private long stopTime() {
        return link.ttl() / 5;
    }

    private void runBody() {
        var leadership = new Leadership(grant.token, grant.deadline, stopTime());
        running = leadership;
        thread = Loop.thread("tenure-" + application.election(), () -> {
            boolean began = leadership.enter();
            Throwable thrown = began ? attempt(leadership) : null;
            boolean finished = leadership.leave();
            Loop.run(() -> returned(began, finished, thrown));
        });
        thread.setContextClassLoader(loader);
        try {
            thread.start();
        } catch (OutOfMemoryError e) {
            Loop.run(() -> returned(false, false, e));
        }
    }

    private Throwable attempt(Leadership leadership) {
        try {
            body.run(leadership);
            return null;
        } catch (Throwable e) {
            return e;
        }
    }

    private void returned(boolean began, boolean finished, Throwable thrown) {
        grant.ending |= running.handsOver();
        if (began && application.once()) {
            result = running.reported();
            if (result == null && application.options().reportsResult()) {
                result = finished || thrown != null ? RunResult.of(thrown) : new RunResult("it was told to stop");
            }
        }
        running = null;
        thread = null;
        if (finished || thrown instanceof Error) {
            outcome = Outcome.FINISHED;
            error = thrown;
        } else if (thrown != null && !(thrown instanceof InterruptedException)) {
            // Libraries turn an interrupt into exceptions of their own: that is no reason to end the campaign.
            Loop.log(Level.WARNING, "the body of " + application + " failed after it was told to stop", thrown);
        }
        if (began && application.once()) {
            conclude(Outcome.STOPPED, null);
        }
        decide();
    }

    private void release() {
        releasing = true;
        Link last = link;
        Link holder = grant == null || last != null && last.holds(grant.token) ? null : grant.link;
        inDoubt |= grant != null;
        link = null;
        grant = null;
        release(last, () -> release(holder, this::released));
    }

    private void release(Link link, Runnable then) {
        if (link == null) {
            then.run();
        } else {
            link.release(result, then);
        }
    }

    private void released() {
        releasing = false;
        if (error != null) {
            // Wrapped, or a future would take a body's CancellationException for its own.
            end.completeExceptionally(new CompletionException(error));
        } else if (outcome != null) {
            end.complete(outcome);
        } else {
            decide();
        }
    }

    @Override
    public void contends() {
        search.answered();
        unsupported = 0;
    }

    @Override
    public void elected(long token) {
        if (grant == null) {
            grant = new Grant(token);
        }
        if (grant.token == token) {
            grant.link = link;
        } else {
            lose();
        }
        decide();
    }

    @Override
    public void granted(long token, Json line, Deadline until) {
        elected(token);
        if (grant != null && grant.token == token && !grant.lost) {
            extend(line, until);
            decide();
        }
    }

    private void extend(Json response, Deadline until) {
        lastRefusal = "";
        grant.idleUntil = null;
        believeUntil(grant.deadline.orLater(until));
        if (!response.text("resume").isEmpty()) {
            grant.key = response.text("resume");
        }
    }

    @Override
    public void handOver(long token) {
        if (grant != null && grant.token == token) {
            grant.ending = true;
            decide();
        }
    }

    @Override
    public void lost(long token) {
        if (grant != null && grant.token == token) {
            lose();
            decide();
        }
    }

    private void lose() {
        grant.lost = true;
        grant.ending = true;
        grant.key = null;
        believeUntil(Deadline.past());
    }

    private void believeUntil(Deadline deadline) {
        grant.deadline = deadline;
        if (running != null) {
            running.lastUntil(deadline);
        }
    }

    @Override
    public void checked(long token, Json answer, Deadline until) {
        search.works();
        if (grant == null || grant.token != token || grant.lost) {
            return;
        }
        Long present = answer.flag("leads") ? answer.number("token") : null;
        if (present == null) {
            believeUntil(Deadline.past());
        } else if (present != token) {
            lose();
        } else {
            extend(answer, until);
        }
        // The port responds, but probably has no quorum. Move while there is time, once per lease.
        if (grant.key != null && grant.deadline.left() < link.ttl() / 2 && nextMove.left() == 0) {
            nextMove = Deadline.in(link.ttl());
            link.fail(TenureException.unreachable(search.port(), "it has not renewed the lease for half its length"));
        }
        decide();
    }

    @Override
    public boolean unchecked(int timesInARow) {
        // Without a key this link is all that keeps the tenure, and the deadline keeps it safe.
        boolean hasTime = grant != null && grant.deadline.left() > 0;
        return grant != null && grant.key != null || timesInARow > 1 && !hasTime;
    }

    @Override
    public void broke(TenureException why) {
        boolean applied = link.hasApplied();
        boolean accepted = link.wasAccepted();
        link = null;
        if (accepted && nextWarning.left() == 0) {
            nextWarning = Deadline.in(application.ttl());
            Loop.log(Level.WARNING, application + " leaves its port: " + why.getMessage(), null);
        }
        if (grant != null && grant.key != null) {
            cannotResume(why);
            if (accepted) {
                giveUpIfIdle(why);
            }
        } else if (grant != null) {
            grant.ending = true;
        } else if (application.once()) {
            boolean failed = applied && (why.status() == 0 || why.status() >= 500);
            mayBeRegistered |= failed;
            inDoubt |= failed && !why.is("no_quorum"); // That response never follows a recorded slot.
            attemptFailed(why);
        } else if (!isPassing(why)) {
            conclude(Outcome.STOPPED, why);
        } else if (isAboutId(why) && !why.is(lastRefusal)) {
            lastRefusal = why.code();
            Loop.log(Level.WARNING, application + " keeps trying: " + why.getMessage(), null);
        }
        search.failed(why);
        decide();
    }

    /** Each resume renews the lease, which would keep others out although no body can run here. */
    private void giveUpIfIdle(TenureException why) {
        if (running != null || grant.deadline.left() > 0) {
            grant.idleUntil = null;
        } else if (grant.idleUntil == null) {
            grant.idleUntil = Deadline.in(application.ttl());
        } else if (grant.idleUntil.left() == 0) {
            String text = application + " gives up its leadership, because no check succeeds: " + why.getMessage();
            Loop.log(Level.WARNING, text, null);
            holdOff = Deadline.in(application.ttl());
            lose();
        }
    }

    private void cannotResume(TenureException why) {
        boolean isLate = grant.deadline.left() == 0;
        // An attempt has an end, and a port that is too old will never say that the tenure is over.
        if (why.is("tenure_over") || isLate && (why.is("unsupported") || application.once() && running == null)) {
            lose();
        } else if (!isPassing(why)) {
            grant.key = null;
            conclude(Outcome.STOPPED, why);
        }
    }

    private void attemptFailed(TenureException why) {
        if (outcome != null) {
            return;
        }
        boolean exhausted = giveUp.left() == 0 && search.failures() + 1 >= Math.max(ports.size(), MIN_TRIES);
        if (why.is("duplicate") && mayBeRegistered) {
            inDoubt |= exhausted;
            if (!exhausted) {
                return; // Probably this attempt's earlier request, which its port is about to withdraw.
            }
        }
        if (why.is("not_elected") || why.is("slot_taken") || isAboutId(why)) {
            // The obstacle may be this candidate's own earlier request, and then nobody does the work.
            String doubt = "the body of " + application + " has not run, and perhaps no other has: an earlier request"
                    + " was cut off, and now " + why.getMessage();
            conclude(Outcome.SKIPPED, inDoubt ? TenureException.lasting("unknown_outcome", doubt) : null);
        } else if (!why.retryable() || why.is("unsupported") && ++unsupported >= ports.size()) {
            conclude(Outcome.STOPPED, why);
        } else if (exhausted) {
            conclude(Outcome.STOPPED, Ports.noAnswer(why));
        }
    }

    private static boolean isAboutId(TenureException why) {
        return why.is("duplicate") || why.is("banned");
    }

    private static boolean isPassing(TenureException why) {
        return why.retryable() || isAboutId(why);
    }
}
