package tenure;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.net.Socket;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.Principal;
import java.security.PrivateKey;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.util.Arrays;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLException;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509ExtendedKeyManager;
import javax.net.ssl.X509TrustManager;

/** Builds the TLS context from PEM files. */
final class Tls {
    private Tls() {}

    /** Without a CA, the JVM's own are trusted. */
    static SSLContext context(Path ca, Path certificate, Path key) {
        try {
            var context = SSLContext.getInstance("TLS");
            KeyManager[] keyManagers = certificate == null ? null : new KeyManager[] {new Identity(certificate, key)};
            context.init(keyManagers, ca == null ? null : new TrustManager[] {new Trust(ca)}, null);
            return context;
        } catch (GeneralSecurityException | IOException e) {
            throw TenureException.permanent("settings", "this JVM cannot set up TLS: " + e + ". See its java.security");
        }
    }

    private static X509TrustManager trust(Path ca) throws GeneralSecurityException, IOException {
        var store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        for (var certificate : Pem.certificates(ca, "CA")) {
            store.setCertificateEntry("ca" + store.size(), certificate);
        }
        var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return (X509TrustManager) factory.getTrustManagers()[0];
    }

    /** CAs that are re-read for each handshake. The JDK wraps this in its own check of the host name. */
    private static final class Trust implements X509TrustManager {
        private final Path ca;
        private volatile X509TrustManager last;

        Trust(Path ca) throws GeneralSecurityException, IOException {
            this.ca = ca;
            last = trust(ca);
        }

        @Override
        public void checkServerTrusted(X509Certificate[] chain, String type) throws CertificateException {
            try {
                last = trust(ca);
            } catch (GeneralSecurityException | IOException | TenureException e) {
                EventLoop.log(Level.WARNING, e.getMessage() + ". The previous CA is used", null);
            }
            last.checkServerTrusted(chain, type);
        }

        @Override
        public void checkClientTrusted(X509Certificate[] chain, String type) throws CertificateException {
            last.checkClientTrusted(chain, type);
        }

        @Override
        public X509Certificate[] getAcceptedIssuers() {
            return last.getAcceptedIssuers();
        }
    }

    /** A failure of TLS that a retry cannot fix; else null. */
    static TenureException certificateError(Port port, Throwable error) {
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            String message = String.valueOf(cause.getMessage());
            if (cause instanceof CertificateException) {
                return TenureException.permanent(
                        "certificate",
                        "cannot trust the certificate of " + port + ": " + message
                                + ". Name its CA in TENURE_HTTP_CA or ca(), and use a host name that it lists");
            }
            if (cause instanceof SSLException
                    && message.matches(".*fatal alert: (.*certificate.*|unknown_ca|decrypt_error)")) {
                return TenureException.permanent(
                        "certificate",
                        port + " refuses the certificate of this client: " + message
                                + ". Name one of its CA in TENURE_HTTP_CERT and TENURE_HTTP_KEY, or certificate()");
            }
            if (cause instanceof SSLException && message.contains("plaintext connection")) {
                return TenureException.permanent(
                        "settings", port + " does not use TLS. Write http://, or give that port --http-certs");
            }
        }
        return null;
    }

    /** A client certificate that is re-read for each handshake, since such files are renewed in place. */
    private static final class Identity extends X509ExtendedKeyManager {
        private record Pair(X509Certificate[] chain, PrivateKey key) {}

        private static final String ALIAS = "client";

        private final Path certificate;
        private final Path key;
        /** A handshake asks for alias, key and chain in a row on one thread, and must get one pair. */
        private final ThreadLocal<Pair> chosen = new ThreadLocal<>();

        private volatile Pair last;

        Identity(Path certificate, Path key) {
            this.certificate = certificate;
            this.key = key;
            last = read();
        }

        private Pair read() {
            var chain = Pem.certificates(certificate, "certificate").toArray(X509Certificate[]::new);
            Pair known = last;
            return known != null && Arrays.equals(known.chain(), chain)
                    ? known
                    : new Pair(chain, Pem.key(key, chain[0].getPublicKey()));
        }

        @Override
        public String chooseEngineClientAlias(String[] types, Principal[] issuers, SSLEngine engine) {
            try {
                last = read();
            } catch (TenureException e) {
                EventLoop.log(Level.WARNING, e.getMessage() + ". The previous certificate is used", null);
            }
            Pair pair = last;
            chosen.set(pair);
            return Arrays.asList(types).contains(pair.key().getAlgorithm()) ? ALIAS : null;
        }

        @Override
        public X509Certificate[] getCertificateChain(String alias) {
            return chosen.get().chain().clone();
        }

        @Override
        public PrivateKey getPrivateKey(String alias) {
            return chosen.get().key();
        }

        @Override
        public String chooseClientAlias(String[] types, Principal[] issuers, Socket socket) {
            return chooseEngineClientAlias(types, issuers, null);
        }

        @Override
        public String[] getClientAliases(String type, Principal[] issuers) {
            return new String[] {ALIAS};
        }

        @Override
        public String chooseServerAlias(String type, Principal[] issuers, Socket socket) {
            return null;
        }

        @Override
        public String[] getServerAliases(String type, Principal[] issuers) {
            return new String[0];
        }
    }
}
