package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.security.KeyStore;
import java.util.Arrays;
import java.util.Base64;
import java.util.UUID;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tenure.support.Node;

/** A node that accepts a token, and the certificates ec, rsa and ed. */
class TlsTest {
    private static final String SECRET = "0123456789abcdefghijklmn";

    @TempDir
    static Path home;

    private static Node node;

    @BeforeAll
    static void start() throws Exception {
        issue("tls", "RSA");
        String trusted = issue("ec", "EC") + issue("rsa", "RSA") + issue("ed", "Ed25519");
        Files.writeString(home.resolve("ca.crt"), trusted);
        Path token = Files.writeString(home.resolve("token"), SECRET);
        node = new Node(home, "--http-certs", home.toString(), "--http-token-file", token.toString());
    }

    @AfterAll
    static void stop() {
        node.close();
    }

    private static String issue(String name, String algorithm) throws Exception {
        String args = " -J-XX:TieredStopAtLevel=1 -genkeypair -storetype JKS -storepass secret -keypass secret"
                + " -alias a -ext san=ip:127.0.0.1 -keystore " + name + ".jks -dname CN=" + name + " -keyalg "
                + algorithm;
        String[] command = args.split(" ");
        command[0] = Path.of(System.getProperty("java.home"), "bin", "keytool").toString();
        assertEquals(
                0, new ProcessBuilder(command).directory(home.toFile()).start().waitFor());
        char[] password = "secret".toCharArray();
        var store = KeyStore.getInstance(home.resolve(name + ".jks").toFile(), password);
        byte[] key = store.getKey("a", password).getEncoded();
        String certificate = pem("CERTIFICATE", store.getCertificate("a").getEncoded());
        Files.writeString(home.resolve(name + ".crt"), certificate);
        Files.writeString(home.resolve(name + ".key"), pem("PRIVATE KEY", key));
        String older = certificate + pem(algorithm + " PRIVATE KEY", inner(key));
        Files.writeString(home.resolve(name + ".older"), older, StandardCharsets.UTF_16);
        return certificate;
    }

    /** The third element of PKCS #8 holds the key in its older form. */
    private static byte[] inner(byte[] key) {
        int algorithm = content(key, 0) + 3;
        return Arrays.copyOfRange(key, content(key, algorithm + 2 + key[algorithm + 1]), key.length);
    }

    private static int content(byte[] der, int at) {
        return at + 2 + (der[at + 1] < 0 ? der[at + 1] & 0x7f : 0);
    }

    private static String pem(String kind, byte[] der) {
        String text = Base64.getMimeEncoder(64, new byte[] {'\r', '\n'}).encodeToString(der);
        return "-----BEGIN " + kind + "-----\r\n" + text + "\r\n-----END " + kind + "-----\r\n";
    }

    private static Client.Builder trusting() {
        return Client.builder().urls(node.url()).ca(home.resolve("tls.crt"));
    }

    /** Only a certificate gets past a wrong token. */
    private static Client showing(Path certificate, Path key) {
        return trusting().token("wrong").certificate(certificate, key).build();
    }

    private static void leads(Client client) throws InterruptedException {
        assertEquals(
                Outcome.FINISHED,
                client.campaign(UUID.randomUUID().toString(), Node.LONG).lead(it -> {}));
    }

    private static void refused(String cause, Executable attempt) {
        String message = assertThrows(TenureException.class, attempt).getMessage();
        assertTrue(message.contains(cause), message);
        assertFalse(message.contains(SECRET), message);
    }

    @ParameterizedTest
    @CsvSource({"ec.crt, ec.key", "rsa.crt, rsa.key", "ed.crt, ed.key", "ec.older, ec.older", "rsa.older, rsa.older"})
    void eachKeyTypeAuthenticates(String certificate, String key) throws InterruptedException {
        leads(showing(home.resolve(certificate), home.resolve(key)));
    }

    @Test
    void sslContextReplacesThePemFiles() throws InterruptedException {
        var context = Tls.context(home.resolve("tls.crt"), home.resolve("ec.crt"), home.resolve("ec.key"));
        leads(Client.builder()
                .urls(node.url())
                .token("wrong")
                .sslContext(context)
                .build());
    }

    @Test
    void renewedCertificateIsUsed() throws Exception {
        Path certificate = Files.copy(home.resolve("tls.crt"), home.resolve("renewed.crt"));
        Path key = Files.copy(home.resolve("tls.key"), home.resolve("renewed.key"));
        Client client = showing(certificate, key);
        assertThrows(TenureException.class, () -> leads(client));
        Files.copy(home.resolve("ec.crt"), certificate, StandardCopyOption.REPLACE_EXISTING);
        Files.copy(home.resolve("ec.key"), key, StandardCopyOption.REPLACE_EXISTING);
        leads(client);
    }

    @Test
    void tokenFileIsReloaded() throws IOException, InterruptedException {
        Path file = Files.writeString(home.resolve("own-token"), SECRET + "x");
        Client client = trusting().tokenFile(file).build();
        refused("invalid token", () -> leads(client));
        refused("invalid token", () -> client.observe("e").next());
        Files.writeString(file, SECRET);
        leads(client);
    }

    @Test
    void untrustedCertificateEndsTheCampaign() {
        refused(
                "TENURE_HTTP_CA",
                () -> leads(trusting().ca(home.resolve("ec.crt")).build()));
        refused("not the key of the certificate", () -> showing(home.resolve("rsa.crt"), home.resolve("tls.key")));
    }
}
