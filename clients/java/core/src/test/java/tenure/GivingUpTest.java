package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import tenure.support.Events;
import tenure.support.Node;

/** Callers that give up at an exact point of the protocol. */
class GivingUpTest {
    /** A port in memory that holds back the response to a {@code PUT}, and is slow to release. */
    private static final class SlowPort implements Port {
        final MemoryPort memory = new MemoryPort();
        final CompletableFuture<Request> put = new CompletableFuture<>();
        final CompletableFuture<Void> mayRespond = new CompletableFuture<>();
        volatile boolean isStreamClosed;
        volatile boolean isReleased;
        /** If set, the response to each {@code PUT}. */
        volatile TenureException refusal;

        @Override
        public void call(Request request, long millis, Consumer<Json> response, Consumer<TenureException> failure) {
            boolean isRelease = request.method().equals("DELETE");
            EventLoop.after(isRelease ? 100 : 0, () -> {
                isReleased |= isRelease;
                memory.call(request, millis, response, failure);
            });
        }

        @Override
        public Stream open(Request request, Consumer<String> line, Consumer<TenureException> end) {
            if (refusal != null) {
                EventLoop.run(() -> end.accept(refusal));
                return () -> {};
            }
            var delivered = new CompletableFuture<?>[] {mayRespond};
            Stream stream = memory.open(
                    request,
                    text -> delivered[0] = delivered[0].thenRun(() -> EventLoop.run(() -> line.accept(text))),
                    end);
            put.complete(request);
            return () -> {
                isStreamClosed = true;
                stream.close();
            };
        }
    }

    private final SlowPort port = new SlowPort();
    private final Client client = new Client(List.of(port), "a");

    private final long usualWait = PendingReleases.maxWaitMillis;

    /** A busy machine can stall for longer than the default. */
    @BeforeEach
    void raiseReleaseWait() {
        PendingReleases.maxWaitMillis = 60_000;
    }

    @AfterEach
    void restoreReleaseWait() {
        PendingReleases.maxWaitMillis = usualWait;
    }

    private void cancelLockBeforeItsResponse() throws Exception {
        Campaign campaign = client.campaign("giving-up", Node.LONG);
        var outcome = Events.inBackground(() -> campaign.tryLead(_ -> fail()));
        port.put.get();
        campaign.close();
        assertEquals(Outcome.STOPPED, outcome.get());
        EventLoop.run(() -> port.mayRespond.complete(null));
    }

    @Test
    void nextCallWaitsForTheBackgroundRelease() throws Exception {
        cancelLockBeforeItsResponse();
        assertEquals(Outcome.FINISHED, client.campaign("giving-up", Node.LONG).tryLead(_ -> {}));
    }

    @Test
    void closeWaitsForTheBackgroundReleaseEvenIfInterrupted() throws Exception {
        cancelLockBeforeItsResponse();
        Thread.currentThread().interrupt();
        client.close();
        assertTrue(Thread.interrupted());
        assertTrue(port.isReleased);
    }

    @Test
    void jobAsksForAGrantAndClosesItsRequestWhenCancelled() throws Exception {
        for (Duration wait : List.of(Duration.ZERO, Duration.ofHours(1))) {
            var slow = new SlowPort();
            Campaign campaign = new Client(List.of(slow), "a").campaign("giving-up", Node.LONG.patience(wait));
            Events.inBackground(() -> campaign.oncePer("1", _ -> fail()));
            assertEquals("true", slow.put.get().query().get("grant"));
            campaign.close();
            var isClosed = new CompletableFuture<Boolean>();
            EventLoop.run(() -> isClosed.complete(slow.isStreamClosed));
            assertTrue(isClosed.get());
        }
    }

    @Test
    void endOfTheWaitIsReportedOnce() {
        String words = "the wait ended before the store answered";
        port.refusal = TenureException.fromResponse(port, 503, new Json(Map.of("code", "no_quorum", "detail", words)));
        Campaign campaign = client.campaign("giving-up", Node.LONG.patience(Duration.ofMillis(50)));
        String message = assertThrows(TenureException.class, () -> campaign.tryLead(_ -> fail()))
                .getMessage();
        assertEquals(2, message.split(words, -1).length, message);
    }
}
