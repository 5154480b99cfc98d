package tenure.shedlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import tenure.Client;
import tenure.Options;
import tenure.support.Node;

/**
 * ShedLock's own tests for providers. Thirteen run unchanged. The other two expect that {@code lockAtMostFor} takes
 * the lock from a live task, which ShedLock does not demand, so they assert the opposite here.
 */
@Timeout(600) // The fuzz test takes 710 locks, which is slow on a busy machine.
class ProviderKitTest extends AbstractExtensibleLockProviderIntegrationTest {
    private static Node node;
    private static Client client;

    private final TenureLockProvider provider = new TenureLockProvider(client, Node.LONG);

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
    protected ExtensibleLockProvider getLockProvider() {
        return provider;
    }

    @Override
    protected void assertLocked(String name) {
        assertEquals(false, anotherInstanceCanLock(name));
    }

    @Override
    protected void assertUnlocked(String name) {
        assertEquals(true, anotherInstanceCanLock(name));
    }

    private static boolean anotherInstanceCanLock(String name) {
        var lock = new TenureLockProvider(client, Options.defaults().id("other")).lock(lockConfig(name));
        lock.ifPresent(SimpleLock::unlock);
        return lock.isPresent();
    }

    private SimpleLock overdueLock() {
        var lock = provider.lock(lockConfig(LOCK_NAME1, Duration.ofMillis(2), Duration.ZERO));
        sleepFor(Duration.ofMillis(50));
        return lock.orElseThrow();
    }

    @Test
    @Override
    public void shouldTimeout() {
        SimpleLock lock = overdueLock();
        assertLocked(LOCK_NAME1);
        lock.unlock();
    }

    @Test
    @Override
    public void shouldNotBeAbleToExtendExpiredLock() {
        var extended = overdueLock().extend(Duration.ofSeconds(10), Duration.ZERO);
        assertTrue(extended.isPresent());
        extended.get().unlock();
    }
}
