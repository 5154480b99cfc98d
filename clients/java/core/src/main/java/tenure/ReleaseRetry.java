package tenure;

import java.lang.System.Logger.Level;
import java.util.concurrent.CompletableFuture;

/** Sends a {@code DELETE} that has failed to the ports in turn, for one lease. Confined to the {@link EventLoop}. */
final class ReleaseRetry {
    /** How long the caller waits for the retries. They then go on in the background. */
    private static final long MAX_WAIT_MILLIS = 5_000;

    private final CompletableFuture<Void> done = new CompletableFuture<>();
    private final CandidateSpec spec;
    private final Port.Request request;
    private final Ports.Picker picker;
    private final Deadline giveUp;

    ReleaseRetry(CandidateSpec spec, Port.Request request, Ports.Picker picker, long ttl) {
        this.spec = spec;
        this.request = request;
        this.picker = picker;
        giveUp = Deadline.in(ttl);
    }

    /** Whether the port no longer has the tenure. */
    static boolean isDropped(TenureException cause) {
        return cause.is("no_candidate") || cause.is("token_changed");
    }

    void start(TenureException cause, Runnable then) {
        EventLoop.log(Level.WARNING, describe(cause) + ". Retrying until its lease expires", null);
        picker.failed(cause);
        EventLoop.await(done, MAX_WAIT_MILLIS, then);
        send();
    }

    private void send() {
        picker.port().call(request, Registration.REQUEST_TIMEOUT, _ -> done.complete(null), cause -> {
            TenureException mainCause = picker.failed(cause);
            if (isDropped(cause)) {
                done.complete(null);
            } else if (giveUp.left() == 0 && picker.triedAll()) {
                EventLoop.log(Level.WARNING, describe(mainCause), null);
                done.complete(null);
            } else {
                EventLoop.after(picker.backoffMillis(), this::send);
            }
        });
    }

    private String describe(TenureException cause) {
        String action = request.query().containsKey("result") ? "record the result and release" : "release";
        return spec + " could not " + action + ": " + cause.getMessage();
    }
}
