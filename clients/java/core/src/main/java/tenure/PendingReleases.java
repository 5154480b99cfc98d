package tenure;

import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Predicate;

/** The releases of this process that go on in the background, after their callers have given up. Thread-safe. */
final class PendingReleases {
    private record Release(Ports ports, CandidateSpec spec, CompletableFuture<Void> done) {}

    /** How long a call or {@link Client#close} waits for them. Tests raise it. */
    static volatile long maxWaitMillis = 1_000;

    private static final Set<Release> ALL = ConcurrentHashMap.newKeySet();

    private PendingReleases() {}

    /** Records a release until {@code done} completes. */
    static void add(Ports ports, CandidateSpec spec, CompletableFuture<Void> done) {
        var release = new Release(ports, spec, done);
        ALL.add(release);
        done.thenRun(() -> ALL.remove(release));
    }

    /** Completes when those have ended that hold this election and id now, at any client. */
    static CompletableFuture<Void> ofCandidate(CandidateSpec spec) {
        return matching(
                it -> it.spec.election().equals(spec.election()) && it.spec.id().equals(spec.id()));
    }

    /** Waits for those of one client. It ignores an interrupt, which is what a cancelled caller may still have. */
    static void await(Ports ports) {
        var ended = new CompletableFuture<Void>();
        var pending = matching(it -> it.ports == ports);
        if (!pending.isDone()) {
            EventLoop.await(pending, maxWaitMillis, () -> ended.complete(null));
            ended.join();
        }
    }

    private static CompletableFuture<Void> matching(Predicate<Release> filter) {
        return CompletableFuture.allOf(
                ALL.stream().filter(filter).map(Release::done).toArray(CompletableFuture<?>[]::new));
    }
}
