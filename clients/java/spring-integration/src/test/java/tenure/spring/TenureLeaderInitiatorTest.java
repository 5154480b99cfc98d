package tenure.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Configuration;
import org.springframework.integration.channel.DirectChannel;
import org.springframework.integration.config.EnableIntegration;
import org.springframework.integration.endpoint.EventDrivenConsumer;
import org.springframework.integration.leader.AbstractCandidate;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.leader.event.AbstractLeaderEvent;
import org.springframework.integration.leader.event.OnFailedToAcquireMutexEvent;
import org.springframework.integration.leader.event.OnGrantedEvent;
import org.springframework.scheduling.support.PeriodicTrigger;
import tenure.Client;
import tenure.Options;
import tenure.support.Events;
import tenure.support.Node;
import tenure.support.TcpProxy;

class TenureLeaderInitiatorTest {
    private static Node node;

    private final String role = UUID.randomUUID().toString();
    private final Events events = new Events();
    private final CountDownLatch mayRevoke = new CountDownLatch(1);
    private final List<Instance> instances = new ArrayList<>();

    private interface Work {
        void run() throws InterruptedException;
    }

    @Configuration
    @EnableIntegration
    static class Integration {}

    /** An application with an endpoint that only the leader runs. */
    private final class Instance extends AbstractCandidate {
        final AnnotationConfigApplicationContext application = new AnnotationConfigApplicationContext();
        final EventDrivenConsumer endpoint = new EventDrivenConsumer(new DirectChannel(), message -> {});
        final TenureLeaderInitiator initiator;
        private final Work work;

        Instance(String id) {
            this(id, node.client(), Node.LONG, () -> {});
        }

        Instance(String id, Client client, Options options, Work work) {
            super(id, role);
            this.work = work;
            instances.add(this);
            initiator = new TenureLeaderInitiator(client, this, options);
            endpoint.setRole(role);
            endpoint.setAutoStartup(false);
            application.register(Integration.class);
            application.registerBean(EventDrivenConsumer.class, () -> endpoint);
            application.registerBean(TenureLeaderInitiator.class, () -> initiator);
            application.addApplicationListener(event -> {
                if (event instanceof AbstractLeaderEvent) {
                    events.add(id + " " + event.getClass().getSimpleName());
                }
            });
            application.refresh();
        }

        @Override
        public void onGranted(Context context) throws InterruptedException {
            events.add(getId() + " granted" + (context.isLeader() ? "" : " without leading"));
            work.run();
        }

        @Override
        public void onRevoked(Context context) {
            events.add(getId() + " revokes" + (context.isLeader() ? " and leads" : ""));
            try {
                mayRevoke.await();
            } catch (InterruptedException e) {
                events.add("onRevoked is interrupted");
            }
        }
    }

    @BeforeAll
    static void start(@TempDir Path home) throws IOException {
        node = new Node(home);
    }

    @AfterAll
    static void stop() {
        node.close();
    }

    @AfterEach
    void closeAll() {
        mayRevoke.countDown();
        instances.forEach(it -> it.application.close());
    }

    private Instance leader() throws InterruptedException {
        var a = new Instance("a");
        events.expect("a granted", "a OnGrantedEvent");
        Events.until("the endpoint runs", a.endpoint::isRunning);
        return a;
    }

    private Instance successor() {
        var b = new Instance("b");
        node.awaitWaiting(role, "b");
        return b;
    }

    private void successorWaitsForOnRevoked() throws InterruptedException {
        events.expect("a revokes");
        events.expectNothing();
        mayRevoke.countDown();
        events.expect("a OnRevokedEvent", "b granted", "b OnGrantedEvent");
    }

    @Test
    void closedApplicationReleasesAfterOnRevoked() throws Exception {
        var a = leader();
        var b = successor();
        long token = a.initiator.getLeadership().orElseThrow().token();
        assertFalse(b.endpoint.isRunning() || b.initiator.getContext().isLeader());
        var closed = Events.inBackground(() -> {
            a.application.close();
            return mayRevoke.getCount();
        });
        successorWaitsForOnRevoked();
        assertEquals(0, closed.get());
        assertFalse(a.endpoint.isRunning() || a.initiator.isRunning());
        Events.until("the other endpoint runs", b.endpoint::isRunning);
        assertTrue(b.initiator.getLeadership().orElseThrow().token() > token);
    }

    @Test
    void yieldStopsEndpointAndContendsAgain() throws Exception {
        var a = leader();
        var b = successor();
        a.initiator.getContext().yield();
        assertFalse(a.initiator.getContext().isLeader());
        successorWaitsForOnRevoked();
        assertFalse(a.endpoint.isRunning());
        node.awaitWaiting(role, "a");
        b.initiator.getContext().yield();
        events.expect("b revokes", "b OnRevokedEvent", "a granted", "a OnGrantedEvent");
    }

    @Test
    void workInsideOnGrantedIsInterrupted() throws Exception {
        new Instance("a", node.client(), Node.LONG, () -> Thread.sleep(Long.MAX_VALUE));
        events.expect("a granted");
        successor();
        node.operate(role, "evict", "{}");
        successorWaitsForOnRevoked();
    }

    @Test
    void leaderThatIsCutOffIsRevokedBeforeTheNextIsGranted() throws Exception {
        mayRevoke.countDown();
        try (var proxy = new TcpProxy(node)) {
            var a = new Instance("a", proxy.client(), Options.defaults().ttl(Duration.ofSeconds(10)), () -> {});
            events.expect("a granted", "a OnGrantedEvent");
            successor();
            proxy.cut();
            events.expect("a revokes", "a OnRevokedEvent", "b granted");
            assertFalse(a.endpoint.isRunning());
        }
    }

    @Test
    void candidateThatFailsIsRevokedAndTriesAgain() throws Exception {
        mayRevoke.countDown();
        var hasFailed = new AtomicBoolean();
        new Instance("a", node.client(), Node.LONG, () -> {
            if (!hasFailed.getAndSet(true)) {
                throw new IllegalStateException("no database");
            }
        });
        events.expect("a granted", "a revokes", "a OnRevokedEvent", "a OnFailedToAcquireMutexEvent");
        events.expect("a granted", "a OnGrantedEvent");
    }

    private TenureLeaderInitiator initiator(String id) {
        return new TenureLeaderInitiator(node.client(), new DefaultCandidate(id, role), Node.LONG);
    }

    @Test
    void releaseWaitsForAPollThatIgnoresInterrupts() throws Exception {
        mayRevoke.countDown();
        var mayEnd = new CompletableFuture<Void>();
        var initiator = initiator("a");
        try (var a = Replica.application(initiator, role, new PeriodicTrigger(Duration.ofHours(1)), () -> {
            events.add("polls");
            mayEnd.join();
        })) {
            a.refresh();
            events.expect("polls");
            successor();
            initiator.getContext().yield();
            try {
                events.expectNothing();
            } finally {
                mayEnd.complete(null);
            }
            events.expect("b granted");
        }
    }

    @Test
    void failingListenerDoesNotCostTheRole() throws Exception {
        var initiator = initiator("a");
        initiator.setApplicationEventPublisher(event -> {
            events.add(event.getClass().getSimpleName());
            if (event instanceof OnGrantedEvent) {
                throw new IllegalStateException("a listener fails");
            }
        });
        initiator.start();
        events.expect("OnGrantedEvent");
        events.expectNothing();
        assertTrue(initiator.getContext().isLeader());
        initiator.stop();
    }

    @Test
    void waitingInitiatorPublishesFailedEventsIfAsked() throws Exception {
        leader();
        var initiator = initiator("b");
        initiator.setPublishFailedEvents(true);
        initiator.setApplicationEventPublisher(
                event -> events.add(event.getClass().getSimpleName()));
        initiator.start();
        events.expect(OnFailedToAcquireMutexEvent.class.getSimpleName());
        initiator.stop();
    }

    @Test
    void stopWithCallbackDoesNotBlock() throws Exception {
        var a = leader();
        a.initiator.stop(() -> events.add("stopped"));
        events.expect("a revokes");
        events.expectNothing();
        mayRevoke.countDown();
        events.expect("a OnRevokedEvent", "stopped");
    }

    @Test
    void restartsAfterStop() throws Exception {
        mayRevoke.countDown();
        var a = leader();
        a.initiator.stop();
        events.expect("a revokes", "a OnRevokedEvent");
        assertTrue(node.client().view(role).leader().isEmpty());
        a.initiator.start();
        events.expect("a granted", "a OnGrantedEvent");
    }
}
