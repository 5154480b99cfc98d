package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.Map;
import org.junit.jupiter.api.Test;
import tenure.support.Warnings;

/** No other test may use {@code mem://}: its warning comes once per JVM. */
class MemoryAddressTest {
    @Test
    void allSpellingsShareOneStoreAndOneWarning() throws Exception {
        var variables = Map.of("TENURE_HTTP", " MEM://dev ", "TENURE_HTTP_TOKEN_FILE", "/only/in/production");
        var options = Options.defaults().ttl(Duration.ofMinutes(10));
        try (var warnings = new Warnings();
                var first = new Client.Builder(variables).build();
                var second = Client.builder().urls("mem://").build()) {
            var rival = second.campaign("e", options.id("b"));
            first.campaign("e", options).lead(leadership -> assertEquals(Outcome.SKIPPED, rival.tryLead(unused -> {})));
            assertEquals(Outcome.FINISHED, rival.tryLead(unused -> {}));
            assertEquals(1, warnings.count("every process leads"));
        }
    }
}
