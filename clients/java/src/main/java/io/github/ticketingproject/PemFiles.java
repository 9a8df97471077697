package io.github.ticketingproject;

import io.github.ticketingproject.wire.ConstantsGen;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import java.util.Collection;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/** Sets up TLS from certificates and keys in PEM files, which may change or vanish. */
final class PemFiles {
    private static final String STORE_TYPE = "PKCS12";
    private static final char[] NO_PASSWORD = {};

    private final SettingFile authority;
    private final SettingFile certificate;
    private final SettingFile key;
    private final FileWarning warning;
    private volatile TrustManager[] trusted;
    private volatile KeyManager[] identity;

    /**
     * Reads the files, and throws if one is unusable. If {@code authority} is null, the system's
     * CAs are trusted. If {@code certificate} is null, no client certificate is used.
     */
    PemFiles(Path authority, Path certificate, Path key, Log log) {
        this.authority = file("CA file", authority);
        this.certificate = file("certificate file", certificate);
        this.key = file("key file", key);
        warning = new FileWarning("TLS files", log);
        // A key that doesn't match is accepted here, because it works if no server asks for it.
        identity = keyManagers(false);
        trusted = trustManagers();
        socketsOfLastGood();
    }

    private static SettingFile file(String purpose, Path path) {
        return path == null
                ? null
                : new SettingFile(purpose, path, ConstantsGen.TLS_FILE_BYTES_MAX);
    }

    /**
     * Reads the files again. A new CA file takes effect even if the key is gone, and vice versa.
     */
    SSLSocketFactory sockets() {
        TicketingException problem = null;
        try {
            trusted = trustManagers();
        } catch (TicketingException e) {
            problem = e;
        }
        try {
            identity = keyManagers(true);
        } catch (TicketingException e) {
            problem = e;
        }
        warning.after(problem);
        return socketsOfLastGood();
    }

    private SSLSocketFactory socketsOfLastGood() {
        try {
            SSLContext context = SSLContext.getInstance("TLS");
            context.init(identity, trusted, null);
            return context.getSocketFactory();
        } catch (GeneralSecurityException e) {
            throw new TicketingException(
                    TicketingException.Kind.INVALID_ARGUMENT,
                    "TLS can't be set up: " + e.getMessage(),
                    null,
                    e);
        }
    }

    private TrustManager[] trustManagers() {
        if (authority == null) {
            return null;
        }
        try {
            KeyStore store = emptyStore(STORE_TYPE);
            for (Certificate one : certificates(authority, authority.read())) {
                store.setCertificateEntry(String.valueOf(store.size()), one);
            }
            TrustManagerFactory factory =
                    TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
            factory.init(store);
            return factory.getTrustManagers();
        } catch (IOException | GeneralSecurityException e) {
            throw authority.unusable(e.getMessage(), e);
        }
    }

    private KeyManager[] keyManagers(boolean mustMatch) {
        if (certificate == null) {
            return null;
        }
        byte[] content = certificate.read();
        Certificate[] chain = certificates(certificate, content).toArray(new Certificate[0]);
        PrivateKey own = privateKey(key, key.hasPathOf(certificate) ? content : key.read());
        if (mustMatch && !matches(own, chain[0])) {
            throw key.unusable("it does not match the certificate", null);
        }
        try {
            KeyManagerFactory factory =
                    KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
            factory.init(keyStore(own, chain), NO_PASSWORD);
            return factory.getKeyManagers();
        } catch (IOException | GeneralSecurityException e) {
            throw certificate.unusable(e.getMessage(), e);
        }
    }

    /** A key store accepts any pair, such as the halves of a renewal that is under way. */
    private static boolean matches(PrivateKey key, Certificate certificate) {
        String algorithm =
                switch (key.getAlgorithm()) {
                    case "EC" -> "SHA256withECDSA";
                    case "RSA" -> "SHA256withRSA";
                    default -> "Ed25519";
                };
        try {
            byte[] message = certificate.getEncoded();
            Signature signature = Signature.getInstance(algorithm);
            signature.initSign(key);
            signature.update(message);
            byte[] signed = signature.sign();
            signature.initVerify(certificate.getPublicKey());
            signature.update(message);
            return signature.verify(signed);
        } catch (GeneralSecurityException _) {
            return false;
        }
    }

    /**
     * With Bouncy Castle in approved mode, PKCS12 has no algorithm to protect a key. The default
     * type is only the second choice, because it may stand for a hardware token or a system's
     * store.
     */
    private static KeyStore keyStore(PrivateKey own, Certificate[] chain)
            throws IOException, GeneralSecurityException {
        try {
            return keyStore(STORE_TYPE, own, chain);
        } catch (GeneralSecurityException first) {
            try {
                return keyStore(KeyStore.getDefaultType(), own, chain);
            } catch (IOException | GeneralSecurityException second) {
                first.addSuppressed(second);
                throw first;
            }
        }
    }

    private static KeyStore keyStore(String type, PrivateKey own, Certificate[] chain)
            throws IOException, GeneralSecurityException {
        KeyStore store = emptyStore(type);
        store.setKeyEntry("key", own, NO_PASSWORD, chain);
        return store;
    }

    private static KeyStore emptyStore(String type) throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance(type);
        store.load(null, null);
        return store;
    }

    /** Returns a matcher for the blocks with this label, without their indentation. */
    private static Matcher blocks(SettingFile file, byte[] content, String label) {
        String text = new String(content, StandardCharsets.UTF_8).replaceAll("(?m)^[ \\t]+", "");
        // Java also reads certificates in DER format, which start with a sequence.
        boolean mayBeDer = text.startsWith("0") && !text.contains("-----BEGIN ");
        if (text.contains("\0") && !(mayBeDer && label.equals("CERTIFICATE"))) {
            throw file.unusable("it contains NUL; save the file as UTF-8 in PEM format", null);
        }
        String end = "-----END " + label + "-----";
        Pattern block = Pattern.compile("(?s)-----BEGIN " + label + "-----(.+?)" + end);
        // After the last END, each BEGIN would cause a search of the whole rest.
        int lastEnd = text.lastIndexOf(end);
        return block.matcher(text).region(0, lastEnd < 0 ? 0 : lastEnd + end.length());
    }

    private static Collection<? extends Certificate> certificates(
            SettingFile file, byte[] content) {
        // A file may hold the key as well, which Java's parser would refuse.
        Matcher block = blocks(file, content, "CERTIFICATE");
        String blocks = block.results().map(MatchResult::group).collect(Collectors.joining("\n"));
        if (blocks.isEmpty()
                && new String(content, StandardCharsets.UTF_8).contains("BEGIN TRUSTED CERT")) {
            String why =
                    "it has only TRUSTED CERTIFICATE blocks, an OpenSSL format that Java can't"
                            + " read: convert each block with openssl x509";
            throw file.unusable(why, null);
        }
        byte[] bytes = blocks.isEmpty() ? content : blocks.getBytes(StandardCharsets.UTF_8);
        try {
            Collection<? extends Certificate> found =
                    CertificateFactory.getInstance("X.509")
                            .generateCertificates(new ByteArrayInputStream(bytes));
            if (found.isEmpty()) {
                throw file.unusable("it contains no certificate", null);
            }
            return found;
        } catch (CertificateException e) {
            throw file.unusable("it contains no valid certificate", e);
        }
    }

    private static PrivateKey privateKey(SettingFile file, byte[] content) {
        Matcher found = blocks(file, content, "PRIVATE KEY");
        if (!found.find()) {
            String why =
                    "it contains no unencrypted key in PKCS #8 form (BEGIN PRIVATE KEY):"
                            + " convert it with openssl pkcs8 -topk8 -nodes";
            throw file.unusable(why, null);
        }
        Exception last = null;
        for (String algorithm : new String[] {"EC", "RSA", "Ed25519"}) {
            try {
                byte[] encoded = Base64.getMimeDecoder().decode(found.group(1));
                return KeyFactory.getInstance(algorithm)
                        .generatePrivate(new PKCS8EncodedKeySpec(encoded));
            } catch (GeneralSecurityException | IllegalArgumentException e) {
                last = e; // The key may use another algorithm.
            }
        }
        throw file.unusable("it is no valid EC, RSA or Ed25519 key", last);
    }
}
