package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import tenure.support.Events;
import tenure.support.Node;
import tenure.support.Warnings;

/** Runs against both a real node and MemoryStore, which shows that they behave alike. */
abstract class CampaignCases {
    final String election = "team/" + UUID.randomUUID();
    final Events events = new Events();
    private final CompletableFuture<Void> mayReturn = new CompletableFuture<>();
    private final List<Leadership> leaderships = new CopyOnWriteArrayList<>();
    private final List<Campaign> campaigns = new ArrayList<>();

    abstract Client client();

    abstract void lose() throws Exception;

    abstract void handOver(String to) throws Exception;

    abstract void awaitWaiting(String id);

    @AfterEach
    void closeAll() {
        mayReturn.complete(null);
        campaigns.forEach(Campaign::close);
    }

    private Campaign campaign(String id) {
        return campaign(Node.LONG.id(id));
    }

    private Campaign campaign(Options options) {
        var campaign = client().campaign(election, options);
        campaigns.add(campaign);
        return campaign;
    }

    /** Leads until it is told to stop, and is then as slow as the test wants. */
    private Body<RuntimeException> slow(String id) {
        return leadership -> {
            leaderships.add(leadership);
            events.add(id + " leads");
            try {
                Thread.sleep(Long.MAX_VALUE);
            } finally {
                events.add(id + " is told" + (leadership.check() ? ", and check() is true" : ""));
                mayReturn.join();
                events.add(id + " returns");
            }
        };
    }

    /** Returns a, which leads while b waits. */
    private Campaign leaderAndSuccessor() throws InterruptedException {
        var a = campaign("a");
        a.start(slow("a"));
        events.expect("a leads");
        campaign("b").start(slow("b"));
        awaitWaiting("b");
        return a;
    }

    private void successorWaitsForTheBody() throws InterruptedException {
        events.expect("a is told");
        events.expectNothing();
        mayReturn.complete(null);
        events.expect("a returns", "b leads");
        assertTrue(leaderships.get(1).token() > leaderships.get(0).token());
    }

    @Test
    void finishedBodyReturnsResultAndReleases() throws Exception {
        Leadership kept = campaign("a").call(leadership -> leadership).orElseThrow();
        assertFalse(kept.check());
        assertEquals(Duration.ZERO, kept.remaining());
        assertEquals(Outcome.FINISHED, campaign("b").tryLead(leadership -> assertTrue(leadership.check())));
    }

    @Test
    void bodyErrorIsRethrownAfterRelease() throws Exception {
        for (Exception thrown : List.of(new IOException("disk"), new CancellationException())) {
            assertSame(
                    thrown,
                    assertThrows(
                            Exception.class,
                            () -> campaign("a").lead(leadership -> {
                                throw thrown;
                            })));
        }
        assertEquals(Outcome.FINISHED, campaign("b").tryLead(leadership -> {}));
    }

    @Test
    void closeWaitsForTheBody() throws Exception {
        var a = leaderAndSuccessor();
        var closed = Events.inBackground(() -> {
            a.close();
            return mayReturn.isDone();
        });
        successorWaitsForTheBody();
        assertTrue(closed.get());
        assertEquals(Outcome.STOPPED, a.lead(leadership -> fail()));
    }

    @Test
    void interruptOfTheCallerWaitsForTheBody() throws Exception {
        var a = campaign("a");
        var caller = new CompletableFuture<Thread>();
        var ended = Events.inBackground(() -> {
            caller.complete(Thread.currentThread());
            assertThrows(InterruptedException.class, () -> a.lead(slow("a")));
            return mayReturn.isDone();
        });
        events.expect("a leads");
        campaign("b").start(slow("b"));
        caller.get().interrupt();
        successorWaitsForTheBody();
        assertTrue(ended.get());
    }

    @Test
    void afterAHandOverItContendsAgain() throws Exception {
        leaderAndSuccessor();
        handOver("b");
        successorWaitsForTheBody();
        awaitWaiting("a");
        leaderships.get(1).handOver();
        events.expect("b is told", "b returns", "a leads");
    }

    @Test
    void lossLeavesNoTime() throws Exception {
        leaderAndSuccessor();
        lose();
        Events.until("no time is left", () -> leaderships.get(0).remaining().isZero());
        successorWaitsForTheBody();
    }

    @Test
    void bodyThatOnlyChecksIsStoppedToo() throws Exception {
        var a = campaign("a");
        var end = a.start(leadership -> {
            events.add("leads");
            while (leadership.check()) {
                new CompletableFuture<>()
                        .completeOnTimeout(1, 5, TimeUnit.MILLISECONDS)
                        .join();
            }
            throw new IOException("what a library makes of an interrupt");
        });
        events.expect("leads");
        a.close();
        assertEquals(Outcome.STOPPED, end.get());
    }

    @Test
    void bodyMayCloseItsCampaign() throws Exception {
        var a = campaign("a");
        assertEquals(Outcome.STOPPED, a.lead(leadership -> {
            a.close();
            Thread.sleep(Long.MAX_VALUE);
        }));
    }

    @Test
    void tryIsSkippedWhileAnotherLeadsAndIsNotRepeated() throws Exception {
        var a = campaign("a");
        var tried = Events.inBackground(() -> a.tryLead(slow("a")));
        events.expect("a leads");
        assertThrows(IllegalStateException.class, () -> a.start(leadership -> {}));
        assertEquals(Outcome.SKIPPED, campaign("b").tryLead(leadership -> fail()));
        assertEquals(Outcome.SKIPPED, campaign("a").tryLead(leadership -> fail()));
        var patient = campaign(Node.LONG.id("c").patience(Duration.ofMinutes(1)));
        var waited = Events.inBackground(() -> patient.tryLead(leadership -> {}));
        mayReturn.complete(null);
        leaderships.get(0).handOver();
        assertEquals(Outcome.STOPPED, tried.get());
        assertEquals(Outcome.FINISHED, waited.get());
    }

    @Test
    void unnoticedLossIsAnErrorThatNeverReplacesTheBodysOwn() throws Exception {
        var own = new IOException("the query failed");
        try (var warnings = new Warnings()) {
            var lost = assertThrows(LockLostException.class, () -> campaign("a").tryLead(it -> loseUnnoticed(it)));
            assertTrue(lost.getMessage().contains("lock was lost before the work ended"), lost.getMessage());
            var patient = Node.LONG.patience(Duration.ofMinutes(1));
            Body<Exception> failing = leadership -> {
                loseUnnoticed(leadership);
                throw own;
            };
            assertSame(
                    own,
                    assertThrows(
                            IOException.class, () -> campaign(patient.id("b")).tryLead(failing)));
            assertEquals(LockLostException.class, own.getSuppressed()[0].getClass());
            assertEquals(0, warnings.count("lock was lost"));
            assertEquals(
                    Outcome.STOPPED,
                    campaign(patient.id("c").scheduledRun(true)).tryLead(this::loseUnnoticed));
            assertEquals(1, warnings.count("lock was lost"));
        }
    }

    /** Waits without consuming the interrupt. */
    private void loseUnnoticed(Leadership leadership) {
        Events.inBackground(() -> {
                    lose();
                    Events.until("the lock is lost", leadership::isLostUnnoticed);
                    return null;
                })
                .join();
    }

    @Test
    void waiterThatIsInterruptedAsItsTurnComesHoldsNothing() throws Exception {
        var patient = Node.LONG.patience(Duration.ofSeconds(30));
        for (int round = 0; round < 20; round++) {
            var caller = new CompletableFuture<Thread>();
            var ended = new CompletableFuture<CompletableFuture<Outcome>>();
            var waiter = campaign(patient.id("b"));
            assertEquals(Outcome.FINISHED, campaign(patient.id("a")).tryLead(_ -> {
                ended.complete(Events.inBackground(() -> {
                    caller.complete(Thread.currentThread());
                    return waiter.tryLead(_ -> {});
                }));
                awaitWaiting("b");
            }));
            caller.get().interrupt();
            ended.get().handle((_, _) -> null).get();
        }
    }

    @Test
    void threadThatWaitsForItsOwnLockIsWarned() throws Exception {
        String text = "already holds; locks are not reentrant (election " + election;
        Client client = client();
        var patient = client.campaign(election, Node.LONG.id("b").patience(Duration.ofMillis(50)));
        try (var warnings = new Warnings()) {
            client.campaign(election, Node.LONG.id("a")).tryLead(leadership -> {
                client.campaign(election, Node.LONG.id("c")).tryLead(inner -> fail());
                Events.inBackground(() -> patient.tryLead(inner -> fail())).get();
                assertEquals(Outcome.SKIPPED, patient.tryLead(inner -> fail()));
            });
            Events.until("a warning", () -> warnings.count(text) > 0);
            assertEquals(1, warnings.count(text));
        }
    }

    @Test
    void slotRunsOnceAndNeverAfterALaterOne() throws Exception {
        assertEquals(Outcome.FINISHED, campaign("a").oncePer("2027-01-02T03:00", leadership -> {}));
        assertEquals(Outcome.SKIPPED, campaign("b").oncePer("2027-01-02T03:00", leadership -> fail()));
        assertEquals(Outcome.SKIPPED, campaign("b").oncePer("2027-01-01T03:00", leadership -> fail()));
        assertEquals(Outcome.FINISHED, campaign("b").oncePer("2027-01-03T03:00", leadership -> {}));
    }

    @Test
    void versionThatSortsTooLowIsAnError() throws Exception {
        assertEquals(Outcome.FINISHED, campaign("a").oncePer("v1.9.0", leadership -> {}));
        var error = assertThrows(TenureException.class, () -> campaign("b").oncePer("v1.10.0", leadership -> fail()));
        assertEquals("slot_order", error.code());
        assertEquals(Outcome.SKIPPED, campaign("c").oncePer("v1.9.0", leadership -> fail()));
    }

    @Test
    void startWithRetryContendsAgainAfterAFailure() throws Exception {
        campaign("a").startWithRetry(leadership -> {
            events.add("a leads");
            throw new IOException("the query failed");
        });
        events.expect("a leads", "a leads");
    }

    @Test
    void priorityGoesBeforeRankAndRankBeforeArrival() throws Exception {
        var a = leaderAndSuccessor();
        campaign(Node.LONG.id("c").rank(9)).start(leadership -> events.add("c"));
        campaign(Node.LONG.id("d").priority(1)).start(leadership -> events.add("d"));
        awaitWaiting("c");
        awaitWaiting("d");
        mayReturn.complete(null);
        a.close();
        events.expect("a is told", "a returns", "d", "c", "b leads");
    }

    @Test
    void observerSeesWhoLeads() throws Exception {
        assertEquals(View.VACANT, client().view(election));
        var observer = client().observe(election);
        assertEquals(Optional.of(View.VACANT), observer.next());
        String value = "ü \"+\\ &%";
        var a = campaign(Node.LONG.id("a").value(value));
        a.start(slow("a"));
        events.expect("a leads");
        var led = new View(
                true, Optional.of(new View.Leader("a", leaderships.get(0).token(), value)));
        assertEquals(Optional.of(led), observer.next());
        assertEquals(led, client().view(election));
        mayReturn.complete(null);
        a.close();
        assertEquals(Optional.of(View.VACANT), observer.next());
        var waits = Events.inBackground(observer::next);
        observer.close();
        assertEquals(Optional.empty(), waits.get());
    }

    @Test
    void badNameEndsTheCampaign() {
        var error = assertThrows(TenureException.class, () -> campaign("a b").lead(leadership -> fail()));
        assertTrue(error.getMessage().contains("letters, digits"), error.getMessage());
    }
}
