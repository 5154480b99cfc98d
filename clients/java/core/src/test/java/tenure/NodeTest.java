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
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tenure.support.Events;
import tenure.support.Node;
import tenure.support.TcpProxy;

/** The common cases at a real node, and those that need a network or a process. Pauses are in the shared cases. */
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
    @SuppressWarnings("try") // The body closes its own campaign, as a shutdown does.
    void leadRecordsAService() throws Exception {
        Body<IOException> broken = leadership -> {
            throw new IOException("broken");
        };
        try (var campaign = client.campaign(election, Node.LONG.service(false))) {
            assertThrows(IOException.class, () -> campaign.lead(broken));
            assertStatus("\"work\":null");
        }
        try (var campaign = client.campaign(election, Node.LONG)) {
            for (int n = 0; n < 3; n++) {
                assertThrows(IOException.class, () -> campaign.lead(broken));
            }
            assertStatus("\"state\":\"restarting\"");
            assertStatus("\"failing\":true");
            campaign.lead(leadership -> {});
            assertStatus("\"work\":null");
            campaign.lead(leadership -> {
                campaign.close();
                Thread.sleep(Long.MAX_VALUE);
            });
            assertStatus("\"state\":\"stopped\"");
        }
    }

    private void assertStatus(String part) throws Exception {
        String status = node.status(election);
        assertTrue(status.contains(part), status);
    }

    @Test
    void checksShareTheirConnectionsAndCampaignsTheirThreads() throws Exception {
        int count = 100;
        var lead = new CountDownLatch(count);
        var campaigns = new ArrayList<Campaign>();
        try (var proxy = new TcpProxy(node)) {
            Client near = proxy.client();
            long before = ownThreads();
            for (int n = 0; n < count; n++) {
                campaigns.add(near.campaign(election + n, Options.defaults().ttl(Duration.ofSeconds(20))));
                campaigns.get(n).start(leadership -> {
                    lead.countDown();
                    Thread.sleep(Long.MAX_VALUE);
                });
            }
            lead.await();
            int connections = proxy.connections();
            int checks = proxy.checks();
            Events.until("each has checked", () -> proxy.checks() > checks + count);
            assertTrue(proxy.connections() - connections <= 10, proxy.connections() - connections + " more");
            assertTrue(ownThreads() - before <= count + 10, ownThreads() - before + " threads");
            campaigns.forEach(Campaign::close);
        }
    }

    @Test
    void checksAreNotBlockedByHangingViewRequests() throws Exception {
        try (var proxy = new TcpProxy(node)) {
            proxy.blackhole("/elections/slow ");
            var port = new HttpPort(
                    proxy.url(),
                    HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build(),
                    () -> null);
            var check = new CandidateSpec(election, "a", Node.LONG, false, null).check("");
            EventLoop.run(() -> {
                for (int n = 0; n < 8; n++) {
                    port.call(
                            Port.Request.get("elections", "slow"),
                            100_000,
                            response -> {},
                            why -> events.add("a view request has ended"));
                }
                port.call(check, 50_000, response -> {}, why -> events.add(why.code()));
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
    void laterSlotIsLogged() throws Exception {
        var logger = Logger.getLogger("tenure");
        try (var campaign = client.campaign(election, Node.LONG)) {
            logger.setFilter(record -> {
                if (record.getMessage().contains("is skipping its slot")) {
                    events.add(record.getLevel().getName());
                }
                return true;
            });
            campaign.oncePer("2", leadership -> {});
            assertEquals(Outcome.SKIPPED, campaign.oncePer("1", leadership -> fail()));
            events.expect("WARNING");
        } finally {
            logger.setFilter(null);
        }
    }

    @Test
    void outageAndRecoveryAreLoggedOnce() throws Exception {
        var logger = Logger.getLogger("tenure");
        try (var proxy = new TcpProxy(node);
                var campaign = proxy.client().campaign(election, Node.LONG)) {
            logger.setFilter(record -> {
                if (record.getMessage().contains(proxy.url())) {
                    events.add(record.getLevel().getName());
                }
                return true;
            });
            proxy.cut();
            var end = campaign.start(leadership -> {});
            Events.until("it has tried often", () -> proxy.connections() > 12);
            proxy.heal();
            assertEquals(Outcome.FINISHED, end.get());
            events.expect("WARNING", "INFO");
            events.expectNothing();
        } finally {
            logger.setFilter(null);
        }
    }

    @Test
    void unknownIsNeitherSkippedNorVacant() throws Exception {
        try (var proxy = new TcpProxy(node);
                var campaign =
                        proxy.client().campaign(election, Options.defaults().ttl(Duration.ofSeconds(1)))) {
            proxy.cut();
            assertEquals(
                    "unreachable",
                    assertThrows(TenureException.class, () -> campaign.tryLead(it -> fail()))
                            .code());
            assertEquals(
                    "unreachable",
                    assertThrows(TenureException.class, () -> proxy.client().view(election))
                            .code());
            assertEquals(
                    View.VACANT,
                    Client.builder().urls(proxy.url(), node.url()).build().view(election));
        }
    }

    @Test
    void slotWithLostResponseIsNotASkip() throws Exception {
        try (var proxy = new TcpProxy(node);
                var campaign = proxy.client().campaign(election, Node.LONG)) {
            proxy.lose("\"contends\"");
            var error = assertThrows(TenureException.class, () -> campaign.oncePer("1", it -> fail()));
            assertEquals("unknown_outcome", error.code());
        }
    }

    @Test
    void waitLimitsTheCall() throws Exception {
        var options = Node.LONG.patience(Duration.ofMillis(50));
        for (String request : List.of("GET /v1 ", "PUT /v1/", "POST /v1/")) {
            try (var proxy = new TcpProxy(node);
                    var campaign = proxy.client().campaign(election, options)) {
                proxy.blackhole(request);
                var error = assertThrows(TenureException.class, () -> campaign.tryLead(_ -> fail()));
                assertTrue(error.getMessage().startsWith("the wait ended before the store answered"), request);
                assertFalse(error.getMessage().contains("TENURE_HTTP"), error.getMessage());
                assertEquals("unreachable", error.code());
                var next = client.campaign(election, Node.LONG.id("next").patience(Duration.ofSeconds(30)));
                assertEquals(Outcome.FINISHED, next.tryLead(_ -> {}));
            }
        }
    }

    @Test
    void outageIsRetriedBeyondTheWaitOnlyForAScheduler() throws Exception {
        var options = Node.LONG.patience(Duration.ofMillis(50));
        try (var proxy = new TcpProxy(node)) {
            proxy.cut();
            var direct = proxy.client().campaign(election, options);
            var error = assertThrows(TenureException.class, () -> direct.tryLead(_ -> fail()));
            assertTrue(error.getMessage().matches("the wait ended before.*" + proxy.url() + ".*"), error.getMessage());
            int before = proxy.connections();
            var scheduled = proxy.client().campaign(election, options.scheduledRun(true));
            var outcome = Events.inBackground(() -> scheduled.tryLead(_ -> {}));
            Events.until("it has retried", () -> proxy.connections() > before + 4);
            proxy.heal();
            assertEquals(Outcome.FINISHED, outcome.get());
        }
    }

    @Test
    void pauseIsNoLossIfThePortKeptTheTenure() throws Exception {
        var campaign = client.campaign(election, Options.defaults().ttl(Duration.ofSeconds(3)));
        assertEquals(Outcome.FINISHED, campaign.tryLead(leadership -> {
            Thread body = Thread.currentThread();
            var expired = new CompletableFuture<Void>();
            // Blocks the renewals until the body has returned, as a pause of the process does.
            EventLoop.run(() -> {
                Events.until("the lease has expired", leadership::isLostUnnoticed);
                expired.complete(null);
                Events.until("the body has returned", () -> !body.isAlive());
            });
            expired.join();
        }));
    }

    @Test
    void singleAttemptsReportTheirResult() throws Exception {
        client.campaign(election, Node.LONG.reportsResult(false)).tryLead(leadership -> {});
        assertEquals("", node.lastResult(election));
        client.campaign(election, Node.LONG.reportsResult(true)).tryLead(leadership -> {});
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
    void observerReportsUnknownWhileDisconnected() throws Exception {
        try (var proxy = new TcpProxy(node);
                var observer = proxy.client().observe(election)) {
            assertEquals(Optional.of(View.VACANT), observer.next());
            proxy.cut();
            assertEquals(Optional.of(View.UNKNOWN), observer.next());
            proxy.heal();
            assertEquals(Optional.of(View.VACANT), observer.next());
        }
    }

    @Test
    void urlPathPrefixIsKept() {
        var prefixed = Client.builder().urls(node.url() + "/behind/").build();
        var error = assertThrows(TenureException.class, () -> prefixed.view(election));
        assertEquals("no_page", error.code());
    }

    @Test
    void bodyThatCallsExitDoesNotWaitForItself() throws Exception {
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
        var waiting = Node.LONG.patience(Duration.ofSeconds(1));
        assertEquals(Outcome.SKIPPED, client.campaign(election, waiting).tryLead(leadership -> fail()));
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
        public static void main(String[] args) throws InterruptedException {
            boolean exits = args[2].equals("exit");
            var campaign = Client.builder().urls(args[0]).build().campaign(args[1], Node.LONG.endsWithProcess(exits));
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
