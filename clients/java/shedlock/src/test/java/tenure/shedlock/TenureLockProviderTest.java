package tenure.shedlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Clock;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneOffset;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockAssert;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Configuration;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import tenure.Client;
import tenure.MemoryStore;
import tenure.Options;
import tenure.support.Events;
import tenure.support.Node;
import tenure.support.TcpProxy;

class TenureLockProviderTest {
    private static final Duration HOUR = Duration.ofHours(1);
    private static final Instant THREE = Instant.parse("2027-01-01T03:00:00Z");
    private static final List<Run> RUNS = new CopyOnWriteArrayList<>();
    private static Node node;

    private final String name = UUID.randomUUID().toString();
    private final Events events = new Events();
    private final TenureLockProvider a = new TenureLockProvider(node.client(), Node.LONG.id("a"));
    private final TenureLockProvider b = new TenureLockProvider(node.client(), Node.LONG.id("b"));

    private record Run(TenureLockProvider instance, long token, Instant at) {}

    @BeforeAll
    static void start(@TempDir Path home) throws IOException {
        node = new Node(home);
    }

    @AfterAll
    static void stop() {
        node.close();
    }

    @AfterEach
    void resetClock() {
        ClockProvider.setClock(Clock.systemUTC());
    }

    private boolean runs(LockProvider instance, Duration atLeast, Runnable task) {
        var ran = new AtomicBoolean();
        Runnable noted = () -> {
            ran.set(true);
            task.run();
        };
        Duration atMost = atLeast.plusMillis(1);
        new DefaultLockingTaskExecutor(instance)
                .executeWithLock(noted, new LockConfiguration(ClockProvider.now(), name, atMost, atLeast));
        return ran.get();
    }

    private boolean runs(LockProvider instance) {
        return runs(instance, Duration.ZERO, () -> {});
    }

    private boolean ticks(LockProvider instance, Instant at) {
        ClockProvider.setClock(Clock.fixed(at, ZoneOffset.UTC));
        return runs(instance, HOUR, () -> {});
    }

    @Test
    void lockOutlastsLockAtMostForWhileTaskRuns() throws Exception {
        var mayEnd = new CompletableFuture<Void>();
        var first = Events.inBackground(() -> runs(a, Duration.ZERO, () -> {
            events.add("runs");
            mayEnd.join();
        }));
        events.expect("runs");
        assertFalse(runs(b));
        assertFalse(runs(a));
        assertTrue(a.leadership(name).check());
        mayEnd.complete(null);
        assertTrue(first.get());
        assertThrows(IllegalStateException.class, () -> a.leadership(name));
        assertTrue(runs(b));
    }

    @Test
    void lockAtLeastForRejectsLateTicks() throws Exception {
        assertTrue(ticks(a, THREE));
        assertTrue(node.client().view("shedlock/" + name).leader().isEmpty());
        assertFalse(ticks(b, THREE.plusMillis(300)));
        assertFalse(ticks(b, THREE.minusMillis(300)));
        assertFalse(ticks(a, THREE.plus(HOUR).minusMillis(1)));
        // Ticks that were refused did not extend the lock.
        assertTrue(ticks(b, THREE.plus(HOUR)));
        assertFalse(ticks(a, THREE.plus(HOUR).plusSeconds(1)));
    }

    @Test
    void oneOfConcurrentTicksRuns() throws Exception {
        for (int hours = 0; hours < 10; hours++) {
            ClockProvider.setClock(Clock.offset(Clock.systemUTC(), HOUR.multipliedBy(2L * hours)));
            var other = Events.inBackground(() -> runs(b, HOUR, () -> {}));
            assertTrue(runs(a, HOUR, () -> {}) ^ other.get(), "in round " + hours);
        }
    }

    @Test
    void taskCanExtendLockAtLeastFor() {
        assertTrue(runs(a, Duration.ZERO, () -> LockExtender.extendActiveLock(HOUR, HOUR)));
        assertFalse(runs(b));
    }

    @Test
    void evictedTaskIsInterruptedAndExcludesOthersUntilItEnds() throws Exception {
        var mayEnd = new CompletableFuture<Void>();
        var isLeftInterrupted = Events.inBackground(() -> {
            runs(a, Duration.ZERO, () -> {
                events.add("runs");
                try {
                    Thread.sleep(Long.MAX_VALUE);
                } catch (InterruptedException e) {
                    events.add("interrupted, check() is " + a.leadership(name).check());
                    mayEnd.join();
                    Thread.currentThread().interrupt();
                }
            });
            return Thread.interrupted();
        });
        events.expect("runs");
        node.operate("shedlock/" + name, "evict", "{}");
        events.expect("interrupted, check() is false");
        assertFalse(runs(b));
        mayEnd.complete(null);
        assertFalse(isLeftInterrupted.get());
        assertTrue(runs(b));
    }

    @Test
    void taskKeepsItsLockWhenItsPortIsLost() throws Exception {
        try (var proxy = new TcpProxy(node)) {
            var client = Client.builder().urls(proxy.url(), node.url()).build();
            var moving = new TenureLockProvider(client, Options.defaults().ttl(Duration.ofSeconds(20)));
            var lock = moving.lock(new LockConfiguration(Instant.now(), name, Duration.ofSeconds(20), Duration.ZERO))
                    .orElseThrow();
            var leadership = moving.leadership(name);
            proxy.cut();
            Instant longest = Instant.now().plusSeconds(20);
            Events.until(
                    "another port has given time",
                    () -> Instant.now().plus(leadership.remaining()).isAfter(longest));
            assertTrue(leadership.check());
            assertFalse(runs(b));
            lock.unlock();
            assertTrue(runs(b));
        }
    }

    @Test
    void cutOffTaskKeepsOthersOutForLockAtMostFor() throws Exception {
        try (var proxy = new TcpProxy(node)) {
            Options shortLease = Options.defaults().ttl(Duration.ofSeconds(2)).endsWithProcess(false);
            var cutOff = new TenureLockProvider(proxy.client(), shortLease);
            var lock = cutOff.lock(new LockConfiguration(Instant.now(), name, HOUR, Duration.ZERO))
                    .orElseThrow();
            proxy.cut();
            Thread.sleep(4_000); // Twice the lease of the options. An interrupt would fail the test.
            assertTrue(cutOff.leadership(name).check());
            assertFalse(runs(b));
            proxy.heal();
            lock.unlock();
        }
    }

    @Test
    void lockOfADeadThreadEndsAfterLockAtMostFor() throws Exception {
        var configuration = new LockConfiguration(Instant.now(), name, Duration.ofMillis(100), Duration.ZERO);
        assertTrue(Events.inBackground(() -> a.lock(configuration)).get().isPresent());
        Events.until("the lock is free", () -> runs(b));
    }

    @Test
    void everyTaskIsRecordedWithWhatIsKnown() throws Exception {
        assertTrue(runs(a.expectEvery(name, HOUR)));
        String job = node.job("shedlock/" + name);
        assertTrue(job.contains("outcome_unknown") && job.contains(":3600000"), job);
        var lock = a.lock(new LockConfiguration(Instant.now(), name, HOUR, Duration.ZERO))
                .orElseThrow();
        assertThrows(
                IOException.class,
                () -> a.run(name, leadership -> {
                    throw new IOException("no database");
                }));
        lock.unlock();
        assertEquals("failed", node.lastResult("shedlock/" + name));
    }

    @Test
    void unreachablePortFailsTheTick() throws IOException {
        try (var proxy = new TcpProxy(node)) {
            proxy.cut();
            var cutOff =
                    new TenureLockProvider(proxy.client(), Options.defaults().ttl(Duration.ofSeconds(1)));
            var failure = assertThrows(LockException.class, () -> runs(cutOff));
            assertTrue(failure.getMessage().contains(proxy.url()), failure.getMessage());
        }
    }

    @Test
    void anyNameMapsToItsOwnLock() {
        var locks = List.of("nightly report ü$", "nightly@20report ü$", "报".repeat(60) + 1, "报".repeat(60) + 2).stream()
                .map(text -> a.lock(new LockConfiguration(Instant.now(), text, HOUR, Duration.ZERO))
                        .orElseThrow())
                .toList();
        locks.forEach(lock -> lock.unlock());
    }

    @Test
    void worksWithMemoryStore() {
        var store = new MemoryStore();
        assertTrue(ticks(new TenureLockProvider(store.client(), Node.LONG), THREE));
        assertFalse(ticks(new TenureLockProvider(store.client(), Node.LONG), THREE.plusSeconds(1)));
    }

    @Test
    void twoSpringApplicationsShareAScheduledTask() {
        Instant began = Instant.now();
        try (var first = application(a);
                var second = application(b)) {
            Events.until("it has run thrice", () -> RUNS.size() >= 3);
            boolean aRan = RUNS.get(RUNS.size() - 1).instance() == a;
            (aRan ? first : second).close();
            int before = RUNS.size();
            Events.until("the other runs it", () -> RUNS.size() > before + 1);
            assertEquals(aRan ? b : a, RUNS.get(RUNS.size() - 1).instance());
        }
        // Ticks that run are a second apart, and no run comes before its tick.
        for (int n = 1; n < RUNS.size(); n++) {
            assertTrue(RUNS.get(n).token() > RUNS.get(n - 1).token());
            assertFalse(RUNS.get(n).at().isBefore(began.plusSeconds(n)), RUNS.toString());
        }
    }

    private static AnnotationConfigApplicationContext application(TenureLockProvider provider) {
        var context = new AnnotationConfigApplicationContext();
        context.registerBean(TenureLockProvider.class, () -> provider);
        context.register(Scheduling.class, Report.class);
        context.refresh();
        return context;
    }

    @Configuration
    @EnableScheduling
    @EnableSchedulerLock(defaultLockAtMostFor = "10m")
    static class Scheduling {}

    static class Report {
        private final TenureLockProvider locks;

        Report(TenureLockProvider locks) {
            this.locks = locks;
        }

        @Scheduled(fixedDelay = 200)
        @SchedulerLock(name = "report", lockAtLeastFor = "1s")
        public void write() {
            LockAssert.assertLocked();
            RUNS.add(new Run(locks, locks.leadership("report").token(), Instant.now()));
        }
    }
}
