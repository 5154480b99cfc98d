package tenure.shedlock;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import java.util.HexFormat;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.regex.Pattern;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import tenure.Campaign;
import tenure.Client;
import tenure.Leadership;
import tenure.Options;
import tenure.Outcome;
import tenure.Tenure;

/**
 * ShedLock's locks as elections. A lock lasts as long as its task runs, so {@code lockAtMostFor} has no effect. If the
 * lock cannot be kept, the thread that took it is interrupted before the lease ends.
 *
 * <p>The task runs as the leader of {@code shedlock/NAME}. The end of {@code lockAtLeastFor} is a slot of {@code
 * shedlock-until/NAME}, so that it outlives the instance that ran the task.
 */
public final class TenureLockProvider implements ExtensibleLockProvider {
    /** Of one width, because slots compare byte by byte. */
    private static final DateTimeFormatter SLOT = DateTimeFormatter.ofPattern(
                    "uuuu-MM-dd'T'HH:mm:ss.SSSSSS'Z'", Locale.ROOT)
            .withZone(ZoneOffset.UTC);

    private static final Pattern NOT_IN_NAMES = Pattern.compile("[^A-Za-z0-9._:/-]");
    /** Only the lock's holder records slots, but the store may not have heard yet that the last one has left. */
    private static final Duration SLOT_PATIENCE = Duration.ofSeconds(5);

    private final Map<String, Leadership> held = new ConcurrentHashMap<>();
    private final Client client;
    private final Options options;

    /** At the ports that {@code TENURE_HTTP} names. */
    public TenureLockProvider() {
        this(Tenure.client(), Options.defaults());
    }

    /** With a client and options of its own. */
    public TenureLockProvider(Client client, Options options) {
        this.client = Objects.requireNonNull(client, "client");
        this.options = Objects.requireNonNull(options, "options");
    }

    /**
     * Takes the lock, unless another task has it or {@code lockAtLeastFor} of the last one lasts.
     *
     * @throws LockException if that cannot be known, for example because no port answers
     */
    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        var hold = new Hold(configuration.getName());
        Instant tick = ClockProvider.now();
        var attempt = new Thread(() -> hold.attempt(tick, configuration.getLockAtLeastUntil()), "tenure-shedlock");
        attempt.setDaemon(true);
        attempt.start();
        try {
            return hold.taken.get() ? Optional.of(hold) : Optional.empty();
        } catch (InterruptedException e) {
            hold.unlock();
            Thread.currentThread().interrupt();
            throw new LockException("interrupted while taking the lock " + hold.name, e);
        } catch (ExecutionException e) {
            throw new LockException(
                    "cannot take the lock " + hold.name + ": " + e.getCause().getMessage(), e.getCause());
        }
    }

    /**
     * The leadership under which the task of this lock runs, for its token and for {@link Leadership#check()}.
     *
     * @throws IllegalStateException if this provider does not hold the lock
     */
    public Leadership leadership(String lockName) {
        Leadership leadership = held.get(lockName);
        if (leadership == null) {
            throw new IllegalStateException("the lock " + lockName + " is not held here: ask inside its task");
        }
        return leadership;
    }

    /** ShedLock takes any text as a name. What an election's name cannot hold becomes {@code @} and its bytes. */
    private static String escaped(String name) {
        var bytes = HexFormat.of().withPrefix("@");
        return NOT_IN_NAMES
                .matcher(name)
                .replaceAll(it -> bytes.formatHex(it.group().getBytes(StandardCharsets.UTF_8)));
    }

    /** One lock, from the attempt to its release. */
    private final class Hold implements SimpleLock {
        final CompletableFuture<Boolean> taken = new CompletableFuture<>();
        final String name;
        private final CompletableFuture<Void> unlocked = new CompletableFuture<>();
        private final Thread task = Thread.currentThread();
        private final Campaign campaign;
        private volatile Leadership leadership;
        private boolean hasInterrupted;

        Hold(String name) {
            this.name = name;
            campaign = client.campaign("shedlock/" + escaped(name), options);
        }

        void attempt(Instant tick, Instant until) {
            try {
                Outcome outcome = campaign.tryLead(given -> {
                    // The store takes a slot only if it is later than the recorded one. So the first asks whether the
                    // last task's time is over, and the second records this one's.
                    if (record(SLOT.format(tick) + "-tick") && (!until.isAfter(tick) || record(SLOT.format(until)))) {
                        keep(given);
                    }
                });
                if (outcome == Outcome.STOPPED) {
                    taken.completeExceptionally(new LockException("it was lost before the task could start"));
                } else {
                    taken.complete(false);
                }
            } catch (InterruptedException | RuntimeException | Error e) {
                taken.completeExceptionally(e);
            }
        }

        private boolean record(String slot) throws InterruptedException {
            try (var recorder = client.campaign("shedlock-until/" + escaped(name), options.patience(SLOT_PATIENCE))) {
                return recorder.oncePer(slot, unused -> {}) != Outcome.SKIPPED;
            }
        }

        private void keep(Leadership given) {
            if (!given.check()) {
                return;
            }
            leadership = given;
            held.put(name, given);
            taken.complete(true);
            try {
                unlocked.get();
            } catch (InterruptedException | ExecutionException e) {
                interruptTask();
                unlocked.join(); // The release must wait for the task, however slow.
            } finally {
                held.remove(name, given);
            }
        }

        private synchronized void interruptTask() {
            if (!unlocked.isDone()) {
                hasInterrupted = true;
                task.interrupt();
            }
        }

        @Override
        public void unlock() {
            synchronized (this) {
                if (unlocked.complete(null) && hasInterrupted && Thread.currentThread() == task) {
                    Thread.interrupted(); // It was meant for the task, not for what this thread does next.
                }
            }
            campaign.close();
        }

        @Override
        public Optional<SimpleLock> extend(Duration lockAtMostFor, Duration lockAtLeastFor) {
            try {
                if (leadership.check() && !lockAtLeastFor.isZero()) {
                    record(SLOT.format(ClockProvider.now().plus(lockAtLeastFor)));
                }
                return leadership.check() ? Optional.of(this) : Optional.empty();
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
                return Optional.empty();
            }
        }
    }
}
