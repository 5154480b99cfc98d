package tenure;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import tenure.support.Events;
import tenure.support.Warnings;

class MemoryStoreTest extends CampaignCases {
    private final MemoryStore store = new MemoryStore();

    @Override
    Client client() {
        return store.client();
    }

    @Override
    void lose() {
        assertTrue(store.lose(election));
    }

    @Override
    void handOver(String to) {
        assertTrue(store.handOver(election));
    }

    @Override
    void awaitWaiting(String id) {
        Events.until(id + " waits", () -> store.candidates(election).contains(id));
    }

    @Test
    void backgroundServiceThatReturnsLogsAWarning() {
        try (var warnings = new Warnings();
                var campaign = client().campaign(election)) {
            campaign.startWithRetry(leadership -> {});
            Events.until("a warning", () -> warnings.count(election + " returned, so this process stops") == 1);
        }
    }

    @Test
    void simulatedEventsApplyBeforeReturning() throws Exception {
        assertFalse(store.lose(election));
        var given = new CompletableFuture<Leadership>();
        try (var campaign = client().campaign(election)) {
            assertNotEquals(campaign.id(), client().campaign(election).id());
            campaign.start(leadership -> {
                given.complete(leadership);
                Thread.sleep(Long.MAX_VALUE);
            });
            assertTrue(given.get().check());
            lose();
            assertFalse(given.get().check());
        }
    }
}
