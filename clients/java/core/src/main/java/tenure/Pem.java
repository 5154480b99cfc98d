package tenure;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.Signature;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.regex.Pattern;

/** Certificates and keys from PEM files, for which Java 25's reader is only a preview. */
final class Pem {
    private static final Pattern CERTIFICATE = Pattern.compile("-----BEGIN CERTIFICATE-----([^-]*)-----END");
    private static final Pattern KEY = Pattern.compile("-----BEGIN (RSA |EC |)PRIVATE KEY-----([^-]*)-----END");
    private static final int SEQUENCE = 0x30;
    private static final int OCTETS = 0x04;

    private Pem() {}

    static List<X509Certificate> certificates(Path file, String what) {
        var found = new ArrayList<X509Certificate>();
        try {
            var factory = CertificateFactory.getInstance("X.509");
            for (var block = CERTIFICATE.matcher(TextFile.text(TextFile.bytes(file, what))); block.find(); ) {
                var der = new ByteArrayInputStream(Base64.getMimeDecoder().decode(block.group(1)));
                found.add((X509Certificate) factory.generateCertificate(der));
            }
        } catch (GeneralSecurityException | IllegalArgumentException _) {
            throw TextFile.invalid(file, what, "a certificate in it is damaged. Copy the file again");
        }
        if (found.isEmpty()) {
            throw TextFile.invalid(file, what, "it has no BEGIN CERTIFICATE line. Name a file in PEM");
        }
        return found;
    }

    /** The key that belongs to {@code publicKey}. */
    static PrivateKey key(Path file, PublicKey publicKey) {
        String text = TextFile.text(TextFile.bytes(file, "key"));
        var block = KEY.matcher(text);
        if (!block.find()) {
            String why = text.contains("ENCRYPTED")
                    ? "it has a password. Remove that with openssl pkey"
                    : "it has no BEGIN PRIVATE KEY line. Name a file in PEM";
            throw TextFile.invalid(file, "key", why);
        }
        String mismatch = "it is damaged, or not the key of the certificate. Name the two that were made together";
        try {
            byte[] der = Base64.getMimeDecoder().decode(block.group(2));
            var spec = new PKCS8EncodedKeySpec(block.group(1).isEmpty() ? der : pkcs8(der, publicKey));
            PrivateKey key = KeyFactory.getInstance(publicKey.getAlgorithm()).generatePrivate(spec);
            if (isKeyPair(key, publicKey)) {
                return key;
            }
        } catch (GeneralSecurityException | IllegalArgumentException _) {
            throw TextFile.invalid(file, "key", mismatch);
        }
        throw TextFile.invalid(file, "key", mismatch);
    }

    /** A port just disconnects on a wrong signature, which would be retried forever. */
    private static boolean isKeyPair(PrivateKey key, PublicKey publicKey) throws GeneralSecurityException {
        var signature = Signature.getInstance(
                switch (publicKey.getAlgorithm()) {
                    case "EC" -> "SHA256withECDSA";
                    case "RSA" -> "SHA256withRSA";
                    default -> publicKey.getAlgorithm();
                });
        signature.initSign(key);
        signature.update((byte) 1);
        byte[] signed = signature.sign();
        signature.initVerify(publicKey);
        signature.update((byte) 1);
        return signature.verify(signed);
    }

    /** Java reads only PKCS #8: this wraps an older key format, with the public key's algorithm. */
    private static byte[] pkcs8(byte[] key, PublicKey publicKey) {
        byte[] info = publicKey.getEncoded();
        int from = 2 + (info[1] < 0 ? info[1] & 0x7f : 0);
        byte[] algorithm = Arrays.copyOfRange(info, from, from + 2 + info[from + 1]);
        byte[] version = {2, 1, 0};
        return der(SEQUENCE, version, algorithm, der(OCTETS, key));
    }

    private static byte[] der(int tag, byte[]... parts) {
        int length = Arrays.stream(parts).mapToInt(part -> part.length).sum();
        var out = new ByteArrayOutputStream();
        out.write(tag);
        if (length > 0xff) {
            out.write(0x82);
            out.write(length >> 8);
        } else if (length > 0x7f) {
            out.write(0x81);
        }
        out.write(length);
        Arrays.stream(parts).forEach(out::writeBytes);
        return out.toByteArray();
    }
}
