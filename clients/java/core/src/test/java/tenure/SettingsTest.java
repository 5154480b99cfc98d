package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.charset.Charset;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/** Nothing here connects. */
class SettingsTest {
    @TempDir
    Path home;

    private static void refused(Client.Builder builder, String cause) {
        String message = assertThrows(TenureException.class, builder::build).getMessage();
        assertTrue(message.contains(cause), message);
        assertFalse(message.contains("hunter2"), message);
    }

    @ParameterizedTest
    @CsvSource({
        "tenure://127.0.0.1:1, are not HTTP",
        "redis://127.0.0.1:1?password=hunter2, tenure agent",
        "'postgres://app:hunter2,x@db/app', postgres:// names a store",
        "jdbc:postgresql://db/app?password=hunter2, jdbc:postgresql:// names a store",
        "https://me:hunter2@127.0.0.1:1, password",
        "'http://me:hunter2,x@127.0.0.1:1', password",
        "http://127.0.0.1:1/?token=hunter2, HOST:PORT",
        "127.0.0.1:99999, HOST:PORT",
        "'mem://,127.0.0.1:1', cannot be combined",
        "127.0.0.1:1 mem://, cannot be combined",
        "',', empty"
    })
    void invalidUrlIsRejectedWithCause(String url, String cause) {
        refused(new Client.Builder(Map.of("TENURE_HTTP", url)), cause);
    }

    @ParameterizedTest
    @ValueSource(strings = {"UTF-8", "UTF-16LE", "UTF-16BE"})
    void tokenFileEncodingsAreAccepted(String encoding) throws IOException {
        Path file = home.resolve("token");
        Files.writeString(file, "\ufeff# für den Port\r\n\r\n  hunter2 \r\n", Charset.forName(encoding));
        assertEquals("hunter2", TextFile.token(file));
        Files.writeString(file, "\ufeff#hunter2\n", Charset.forName(encoding));
        assertEquals("#hunter2", TextFile.token(file));
    }

    @Test
    void invalidFilesAreRejectedEarly() throws IOException {
        String file = Files.writeString(home.resolve("file"), "hunter2 hunter2").toString();
        refused(new Client.Builder(Map.of("TENURE_HTTP_TOKEN_FILE", file)), "one word");
        refused(new Client.Builder(Map.of("TENURE_HTTP_TOKEN_FILE", file + "x")), "no such file");
        refused(new Client.Builder(Map.of("TENURE_HTTP_CA", file)), "BEGIN CERTIFICATE");
        refused(new Client.Builder(Map.of("TENURE_HTTP_KEY", file)), "TENURE_HTTP_CERT");
        refused(new Client.Builder(Map.of()).token("hunter2\r\nHost: x"), "one word");
    }

    @Test
    void leaseHasBounds() {
        assertThrows(IllegalArgumentException.class, () -> Options.defaults().ttl(Duration.ZERO));
        assertThrows(IllegalArgumentException.class, () -> Options.defaults().ttl(Duration.ofDays(2)));
    }

    @Test
    void resumeDoesNotTakeTheSlotAgain() {
        var application = new CandidateSpec("e", "a", Options.defaults(), true, "slot");
        var names = new HashSet<>(application.put(true, "key", 1, 0).query().keySet());
        names.retainAll(Set.of("slot", "wait_ms", "resumable", "resume"));
        assertEquals(Set.of("resume"), names);
    }
}
