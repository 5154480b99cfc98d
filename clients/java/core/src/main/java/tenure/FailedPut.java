package tenure;

import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;

/**
 * Whether a {@code PUT} that has failed may still hold a candidate's id. While it may, a refusal does not show that the
 * lock is busy. Confined to the {@link EventLoop}.
 */
final class FailedPut {
    private record Key(Ports ports, String election, String id) {}

    /** Those that have failed since a caller with that key last held the lease. */
    private static final Map<Key, Set<FailedPut>> IN_DOUBT = new HashMap<>();

    private final Key key;
    private final long ttl;
    private Deadline expiry = Deadline.past();

    FailedPut(Ports ports, CandidateSpec spec) {
        key = new Key(ports, spec.election(), spec.id());
        ttl = spec.ttl();
    }

    boolean mayHoldId() {
        return expiry.left() > 0 && IN_DOUBT.getOrDefault(key, Set.of()).contains(this);
    }

    /** Counts from the last failure of any request, because a store may not expire leases while it is down. */
    void onFailure(boolean putSent) {
        expiry = Deadline.in(2 * ttl);
        if (putSent) {
            IN_DOUBT.computeIfAbsent(key, _ -> new HashSet<>()).add(this);
        }
    }

    /** This candidate holds the id, so no failed {@code PUT} of any caller does. */
    void onLease() {
        IN_DOUBT.remove(key);
    }

    void end() {
        Set<FailedPut> all = IN_DOUBT.get(key);
        if (all != null && all.remove(this) && all.isEmpty()) {
            IN_DOUBT.remove(key);
        }
    }
}
