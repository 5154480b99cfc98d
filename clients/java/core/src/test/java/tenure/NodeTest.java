package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import java.io.IOException;
import java.net.http.HttpClient;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tenure.stage.Events;
import tenure.stage.Node;
import tenure.stage.Relay;

/** The common cases at a real node, and what takes a network or a process. Freezes are in the shared cases. */
class NodeTest extends CampaignCases {
    private static Node node;
    private static Client client;

    @BeforeAll
    static void start(@TempDir Path home) throws IOException {
        node = new Node(home);
        client = node.client();
    }

    @AfterAll
    static void stop() {
        node.close();
    }

    @Override
    Client client() {
        return client;
    }

    @Override
    void lose() throws Exception {
        node.operate(election, "evict", "{}");
    }

    @Override
    void handOver(String to) throws Exception {
        node.operate(election, "transfer", "{\"to\":\"" + to + "\"}");
    }

    @Override
    void awaitWaiting(String id) {
        node.awaitWaiting(election, id);
    }

    @Test
    void checksShareTheirConnectionsAndCampaignsTheirThreads() throws Exception {
        int count = 100;
        var lead = new CountDownLatch(count);
        var campaigns = new ArrayList<Campaign>();
        try (var relay = new Relay(node)) {
            Client near = relay.client();
            long before = ownThreads();
            for (int n = 0; n < count; n++) {
                campaigns.add(near.campaign(election + n, Options.defaults().ttl(Duration.ofSeconds(20))));
                campaigns.get(n).start(leadership -> {
                    lead.countDown();
                    Thread.sleep(Long.MAX_VALUE);
                });
            }
            lead.await();
            int connections = relay.connections();
            int checks = relay.checks();
            Events.until("each has checked", () -> relay.checks() > checks + count);
            assertTrue(relay.connections() - connections <= 10, relay.connections() - connections + " more");
            assertTrue(ownThreads() - before <= count + 10, ownThreads() - before + " threads");
            campaigns.forEach(Campaign::close);
        }
    }

    @Test
    void noCheckWaitsBehindQuestionsThatGetNoAnswer() throws Exception {
        try (var relay = new Relay(node)) {
            relay.swallow("/elections/slow ");
            var port = new HttpPort(
                    relay.url(),
                    HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build(),
                    () -> null);
            var check = new Application(election, "a", Node.LONG, false, null).check("");
            Loop.run(() -> {
                for (int n = 0; n < 8; n++) {
                    port.ask(
                            Port.Request.get("elections", "slow"),
                            100_000,
                            answer -> {},
                            why -> events.add("a question has ended"));
                }
                port.ask(check, 50_000, answer -> {}, why -> events.add(why.code()));
            });
            events.expect("no_candidate");
        }
    }

    private static long ownThreads() {
        return Thread.getAllStackTraces().keySet().stream()
                .filter(it -> it.getName().startsWith("tenure") || it.getName().startsWith("HttpClient"))
                .count();
    }

    @Test
    void silenceIsLoggedOnceAndSoIsItsEnd() throws Exception {
        var logger = Logger.getLogger("tenure");
        try (var relay = new Relay(node);
                var campaign = relay.client().campaign(election, Node.LONG)) {
            logger.setFilter(record -> {
                if (record.getMessage().contains(relay.url())) {
                    events.add(record.getLevel().getName());
                }
                return true;
            });
            relay.cut();
            var end = campaign.start(leadership -> {});
            Events.until("it has tried often", () -> relay.connections() > 12);
            relay.heal();
            assertEquals(Outcome.FINISHED, end.get());
            events.expect("WARNING", "INFO");
            events.expectNothing();
        } finally {
            logger.setFilter(null);
        }
    }

    @Test
    void unknownIsNeitherSkippedNorVacant() throws Exception {
        try (var relay = new Relay(node);
                var campaign =
                        relay.client().campaign(election, Options.defaults().ttl(Duration.ofSeconds(1)))) {
            relay.cut();
            assertEquals(
                    "unreachable",
                    assertThrows(TenureException.class, () -> campaign.tryLead(it -> fail()))
                            .code());
            assertEquals(
                    "unreachable",
                    assertThrows(TenureException.class, () -> relay.client().view(election))
                            .code());
            assertEquals(
                    View.VACANT,
                    Client.builder().urls(relay.url(), node.url()).build().view(election));
        }
    }

    @Test
    void aSlotWhoseAnswerWasLostIsNotCalledSkipped() throws Exception {
        try (var relay = new Relay(node);
                var campaign = relay.client().campaign(election, Node.LONG)) {
            relay.lose("\"contends\"");
            var doubt = assertThrows(TenureException.class, () -> campaign.oncePer("1", it -> fail()));
            assertEquals("unknown_outcome", doubt.code());
        }
    }

    @Test
    void singleAttemptsReportTheirResult() throws Exception {
        client.campaign(election, Node.LONG.reportsResult(false)).tryLead(leadership -> {});
        assertEquals("", node.lastResult(election));
        client.campaign(election, Node.LONG).tryLead(leadership -> {});
        assertEquals("succeeded", node.lastResult(election));
        Body<IOException> failing = leadership -> {
            throw new IOException("no database");
        };
        assertThrows(
                IOException.class, () -> client.campaign(election, Node.LONG).oncePer("1", failing));
        assertEquals("failed", node.lastResult(election));
    }

    @Test
    void closingAClientEndsItsCampaignsAndObservers() throws Exception {
        Client closing = node.client();
        Observer observer = closing.observe(election);
        var end = closing.campaign(election, Node.LONG).start(leadership -> {
            events.add("leads");
            Thread.sleep(Long.MAX_VALUE);
        });
        events.expect("leads");
        closing.close();
        assertEquals(View.VACANT, client.view(election));
        assertEquals(Outcome.STOPPED, end.get());
        assertEquals(Optional.empty(), observer.next());
        assertEquals(Outcome.STOPPED, closing.campaign(election).lead(leadership -> fail()));
    }

    @Test
    void anObserverSaysWhenItDoesNotKnow() throws Exception {
        try (var relay = new Relay(node);
                var observer = relay.client().observe(election)) {
            assertEquals(Optional.of(View.VACANT), observer.next());
            relay.cut();
            assertEquals(Optional.of(View.UNKNOWN), observer.next());
            relay.heal();
            assertEquals(Optional.of(View.VACANT), observer.next());
        }
    }

    @Test
    void aPathBehindTheHostIsKept() {
        var astray = Client.builder().urls(node.url() + "/behind/").build();
        var refusal = assertThrows(TenureException.class, () -> astray.view(election));
        assertEquals("no_page", refusal.code());
    }

    @Test
    void aBodyThatCallsExitDoesNotWaitForItself() throws Exception {
        Process process = child("exit");
        try {
            assertTrue(process.waitFor(60, TimeUnit.SECONDS), "close() in the shutdown hook waits for ever");
            assertEquals(7, process.exitValue());
        } finally {
            process.destroyForcibly();
        }
        assertEquals(Outcome.FINISHED, client.campaign(election, Node.LONG).lead(leadership -> {}));
    }

    @Test
    void deathFreesNothingIfTheWorkMayOutliveTheProcess() throws Exception {
        assertEquals(7, child("halt").waitFor());
        var patient = Node.LONG.patience(Duration.ofSeconds(1));
        assertEquals(Outcome.SKIPPED, client.campaign(election, patient).tryLead(leadership -> fail()));
        assertFalse(client.view(election).leader().isEmpty());
    }

    private Process child(String how) throws IOException {
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        String classes = System.getProperty("java.class.path");
        return new ProcessBuilder(
                        java,
                        "-XX:TieredStopAtLevel=1",
                        "-cp",
                        classes,
                        Child.class.getName(),
                        node.url(),
                        election,
                        how)
                .start();
    }

    /** A process whose body ends it. */
    static final class Child {
        public static void main(String[] words) throws InterruptedException {
            boolean exits = words[2].equals("exit");
            var campaign = Client.builder().urls(words[0]).build().campaign(words[1], Node.LONG.endsWithProcess(exits));
            Runtime.getRuntime().addShutdownHook(new Thread(campaign::close));
            campaign.lead(leadership -> {
                if (exits) {
                    System.exit(7);
                }
                Runtime.getRuntime().halt(7);
            });
        }
    }
}
