package tenure.shedlock;

import java.lang.System.Logger.Level;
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
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.regex.Pattern;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import tenure.Body;
import tenure.Campaign;
import tenure.Client;
import tenure.Leadership;
import tenure.Options;
import tenure.Outcome;
import tenure.Tenure;
import tenure.TenureException;

/**
 * ShedLock's locks as elections. A lock lasts as long as its task runs. Its lease is {@code lockAtMostFor}, so a task
 * that is cut off keeps others out for about that long. If the lock cannot be kept, the thread that took it is
 * interrupted before the lease ends.
 *
 * <p>The task runs as the leader of {@code shedlock/NAME}. The end of {@code lockAtLeastFor} is a slot of {@code
 * shedlock-until/NAME}, so that it outlives the instance that ran the task.
 */
public final class TenureLockProvider implements ExtensibleLockProvider {
    /** Fixed width, because slots compare byte by byte. */
    private static final DateTimeFormatter SLOT = DateTimeFormatter.ofPattern(
                    "uuuu-MM-dd'T'HH:mm:ss.SSSSSS'Z'", Locale.ROOT)
            .withZone(ZoneOffset.UTC);

    private static final Pattern INVALID_NAME_CHARS = Pattern.compile("[^A-Za-z0-9._:/-]");
    /** Only the lock's holder records slots, but the store may not have the previous holder's release yet. */
    private static final Duration SLOT_WAIT = Duration.ofSeconds(5);

    private static final Duration MAX_LEASE = Duration.ofDays(1);
    private static final int MAX_ELECTION_LENGTH = 255;
    private static final System.Logger LOG = System.getLogger("tenure");

    private final Map<String, Leadership> held = new ConcurrentHashMap<>();
    private final Map<String, Options> optionsByLock = new ConcurrentHashMap<>();
    private final boolean recordsTasks;
    private final Client client;
    private final Options options;

    /** At the ports that {@code TENURE_HTTP} names. */
    public TenureLockProvider() {
        this(Tenure.client(), Options.defaults());
    }

    /** With a client and options of its own. */
    public TenureLockProvider(Client client, Options options) {
        this.client = Objects.requireNonNull(client, "client");
        recordsTasks = Objects.requireNonNull(options, "options").reportsResult();
        // A tenure is no run until lockAtLeastFor has let its task start.
        this.options = options.reportsResult(false).scheduledRun(true);
    }

    /**
     * Makes the task of this lock overdue after this long without a run; zero removes its deadline. ShedLock does not
     * tell a provider the schedule.
     *
     * @return this provider
     */
    public TenureLockProvider expectEvery(String lockName, Duration period) {
        optionsByLock.put(lockName, options.expectEvery(period));
        return this;
    }

    /**
     * Takes the lock, unless another task has it or {@code lockAtLeastFor} of the last one lasts.
     *
     * @throws LockException if that cannot be known, for example because no port answers
     */
    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        var heldLock = new HeldLock(configuration);
        Instant tick = ClockProvider.now();
        var attempt = new Thread(() -> heldLock.attempt(configuration, tick), "tenure-shedlock");
        attempt.setDaemon(true);
        attempt.start();
        try {
            if (heldLock.taken.get()) {
                return Optional.of(new Handle(heldLock));
            }
            LOG.log(Level.INFO, "skipping " + heldLock.name + ": it is locked");
            return Optional.empty();
        } catch (InterruptedException e) {
            heldLock.unlock();
            Thread.currentThread().interrupt();
            throw new LockException("interrupted while taking the lock " + heldLock.name, e);
        } catch (ExecutionException e) {
            throw new LockException(
                    "cannot take the lock " + heldLock.name + ": "
                            + e.getCause().getMessage(),
                    e.getCause());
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

    /**
     * Runs the work of a task that holds this lock, on the calling thread, and records its success or failure for
     * {@code tenure jobs}.
     *
     * @throws IllegalStateException if this provider does not hold the lock
     */
    public <E extends Exception> void run(String lockName, Body<E> work) throws E, InterruptedException {
        Leadership leadership = leadership(lockName);
        try {
            work.run(leadership);
            leadership.reportResult(null);
        } catch (Exception | Error e) {
            leadership.reportResult(e);
            throw e;
        }
    }

    /** ShedLock allows any name. Invalid characters become {@code @} and their bytes; a long name ends in a hash. */
    private static String election(String prefix, String name) {
        var hex = HexFormat.of().withPrefix("@");
        String escaped = prefix
                + INVALID_NAME_CHARS
                        .matcher(name)
                        .replaceAll(match -> hex.formatHex(match.group().getBytes(StandardCharsets.UTF_8)));
        if (escaped.length() <= MAX_ELECTION_LENGTH) {
            return escaped;
        }
        String hash = "@@" + UUID.nameUUIDFromBytes(name.getBytes(StandardCharsets.UTF_8));
        return escaped.substring(0, MAX_ELECTION_LENGTH - hash.length()) + hash;
    }

    /**
     * What ShedLock gets: it can be unlocked or extended once. Unlike an {@code AbstractSimpleLock}, it stays valid
     * after a failed extension, so that the end of the task still releases.
     */
    private static final class Handle implements SimpleLock {
        private final HeldLock heldLock;
        private boolean used;

        Handle(HeldLock heldLock) {
            this.heldLock = heldLock;
        }

        @Override
        public synchronized void unlock() {
            requireUnused();
            used = true;
            heldLock.unlock();
        }

        @Override
        public synchronized Optional<SimpleLock> extend(Duration lockAtMostFor, Duration lockAtLeastFor) {
            requireUnused();
            used = heldLock.extend(
                    new LockConfiguration(ClockProvider.now(), heldLock.name, lockAtMostFor, lockAtLeastFor));
            return used ? Optional.of(new Handle(heldLock)) : Optional.empty();
        }

        private void requireUnused() {
            if (used) {
                throw new IllegalStateException("the lock " + heldLock.name + " was already unlocked or extended");
            }
        }
    }

    /** One lock, from the attempt to its release. */
    private final class HeldLock {
        final CompletableFuture<Boolean> taken = new CompletableFuture<>();
        final String name;
        private final CompletableFuture<Void> unlocked = new CompletableFuture<>();
        private final Thread task = Thread.currentThread();
        private volatile Campaign campaign;
        private volatile Leadership leadership;
        private volatile Instant atMostUntil;
        private boolean hasInterrupted;

        HeldLock(LockConfiguration configuration) {
            name = configuration.getName();
            atMostUntil = configuration.getLockAtMostUntil();
        }

        void attempt(LockConfiguration configuration, Instant tick) {
            Instant until = configuration.getLockAtLeastUntil();
            // The store takes a slot only if it is later than the recorded one. So the first slot checks that the
            // previous task's lockAtLeastFor is over, and the second records this one's.
            Body<RuntimeException> body = granted -> {
                if (record(SLOT.format(tick) + "-tick") && (!until.isAfter(tick) || record(SLOT.format(until)))) {
                    holdUntilUnlocked(granted);
                }
            };
            try {
                if (tryLead(configuration.getLockAtMostFor(), body) == Outcome.STOPPED) {
                    taken.completeExceptionally(new LockException("it was lost before the task could start"));
                } else {
                    taken.complete(false);
                }
            } catch (InterruptedException | RuntimeException | Error e) {
                taken.completeExceptionally(e);
            }
        }

        private Outcome tryLead(Duration atMostFor, Body<RuntimeException> body) throws InterruptedException {
            Options own = optionsByLock.getOrDefault(name, options);
            Duration lease = atMostFor.compareTo(MAX_LEASE) > 0 ? MAX_LEASE : atMostFor;
            if (lease.compareTo(options.ttl()) > 0) {
                try {
                    return tryLead(own.ttl(lease), body);
                } catch (TenureException e) {
                    if (!e.code().equals("bad_request")) {
                        throw e;
                    }
                    LOG.log(
                            Level.WARNING,
                            "the store refuses lockAtMostFor as the lease of " + name + ", so a cut-off task keeps"
                                    + " others out for only " + options.ttl() + ": " + e.getMessage());
                }
            }
            return tryLead(own, body);
        }

        private Outcome tryLead(Options chosen, Body<RuntimeException> body) throws InterruptedException {
            campaign = client.campaign(election("shedlock/", name), chosen);
            return unlocked.isDone() ? Outcome.STOPPED : campaign.tryLead(body);
        }

        private boolean record(String slot) throws InterruptedException {
            try (var recorder = client.campaign(election("shedlock-until/", name), options.patience(SLOT_WAIT))) {
                return recorder.oncePer(slot, _ -> {}) != Outcome.SKIPPED;
            }
        }

        /** The release waits for the task, however slow, unless its thread has died and lockAtMostFor is over. */
        private void holdUntilUnlocked(Leadership granted) {
            if (!granted.check()) {
                return;
            }
            if (recordsTasks) {
                granted.reportUnknownResult(); // ShedLock does not tell whether a task succeeded.
            }
            leadership = granted;
            held.put(name, granted);
            taken.complete(true);
            while (!unlocked.isDone()) {
                try {
                    unlocked.get(1, TimeUnit.SECONDS);
                } catch (InterruptedException | ExecutionException _) {
                    interruptTask();
                } catch (TimeoutException _) {
                    if (!task.isAlive() && ClockProvider.now().isAfter(atMostUntil)) {
                        LOG.log(Level.WARNING, "releasing " + name + ": its thread has ended without unlocking");
                        unlocked.complete(null);
                    }
                }
            }
            held.remove(name, granted);
        }

        private synchronized void interruptTask() {
            if (!unlocked.isDone()) {
                LOG.log(Level.WARNING, "interrupting the task of " + name + ": its lock cannot be kept");
                hasInterrupted = true;
                if (recordsTasks) {
                    leadership.reportResult(new LockException("its lock could not be kept"));
                }
                task.interrupt();
            }
        }

        void unlock() {
            synchronized (this) {
                if (unlocked.complete(null) && hasInterrupted && Thread.currentThread() == task) {
                    Thread.interrupted(); // It was meant for the task, not for what this thread does next.
                }
            }
            if (campaign != null) {
                campaign.close();
            }
        }

        boolean extend(LockConfiguration extended) {
            try {
                if (leadership.check() && !extended.getLockAtLeastFor().isZero()) {
                    record(SLOT.format(extended.getLockAtLeastUntil()));
                }
            } catch (InterruptedException _) {
                Thread.currentThread().interrupt();
                return false;
            }
            if (!leadership.check()) {
                return false;
            }
            atMostUntil = extended.getLockAtMostUntil();
            return true;
        }
    }
}
