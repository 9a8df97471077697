package io.github.ticketingproject;

import io.github.ticketingproject.core.Endpoint;
import java.io.EOFException;
import java.io.IOException;
import java.net.ConnectException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.SocketException;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.net.UnknownHostException;
import java.nio.channels.SocketChannel;
import java.security.cert.CertPathBuilderException;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.util.Collection;
import java.util.List;
import java.util.function.Supplier;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.SSLSocketFactory;

/** Opens connections and turns connection errors into readable messages. */
final class Transport {
    /** The type of a host name among a certificate's alternative names. */
    private static final int DNS_NAME = 2;

    private final Supplier<SSLSocketFactory> tls;
    private final boolean isOwnTls;
    private final String serverName;
    private final Supplier<byte[]> secrets;

    /**
     * Creates a transport. A null supplier of socket factories disables TLS. If the server name is
     * null, the certificate must match the endpoint's host. {@code isOwnTls} is false if the
     * factories come from the program's context, which may have its own rules for names.
     */
    Transport(
            Supplier<SSLSocketFactory> tls,
            boolean isOwnTls,
            String serverName,
            Supplier<byte[]> secrets) {
        this.tls = tls;
        this.isOwnTls = isOwnTls;
        this.serverName = serverName;
        this.secrets = secrets;
    }

    /** Returns the secret for a new connection. This may read a file. */
    byte[] secret() {
        return secrets.get();
    }

    /** Connects to an endpoint at one of its IP addresses, which is null for a Unix socket. */
    Stream open(Endpoint endpoint, String address, Attempt attempt) throws IOException {
        if (endpoint.path() != null) {
            SocketChannel channel = SocketChannel.open(StandardProtocolFamily.UNIX);
            attempt.hold(channel);
            channel.connect(UnixDomainSocketAddress.of(endpoint.path()));
            return Stream.of(channel);
        }
        SSLSocketFactory sockets = tls == null ? null : tls.get();
        Socket socket = new Socket();
        attempt.hold(socket);
        socket.connect(new InetSocketAddress(InetAddress.getByName(address), endpoint.port()));
        try {
            socket.setTcpNoDelay(true);
        } catch (SocketException _) {
            // The connection works without the option. If it is broken, the first read fails.
        }
        return Stream.of(sockets == null ? socket : speakTls(sockets, socket, endpoint));
    }

    private SSLSocket speakTls(SSLSocketFactory sockets, Socket socket, Endpoint endpoint)
            throws IOException {
        String name = serverName == null ? endpoint.host() : serverName;
        SSLSocket secure = (SSLSocket) sockets.createSocket(socket, name, endpoint.port(), true);
        SSLParameters parameters = secure.getSSLParameters();
        // Java's own check refuses every name with an underscore, and Compose services often have
        // one.
        boolean checksNameItself = isOwnTls && name.contains("_");
        parameters.setEndpointIdentificationAlgorithm(checksNameItself ? null : "HTTPS");
        parameters.setProtocols(new String[] {"TLSv1.3", "TLSv1.2"});
        secure.setSSLParameters(parameters);
        secure.startHandshake();
        if (checksNameItself) {
            checkName((X509Certificate) secure.getSession().getPeerCertificates()[0], name);
        }
        return secure;
    }

    /** Requires the certificate to list exactly this name. A wildcard doesn't match. */
    private static void checkName(X509Certificate certificate, String name) throws SSLException {
        try {
            Collection<List<?>> names = certificate.getSubjectAlternativeNames();
            for (List<?> entry : names == null ? List.<List<?>>of() : names) {
                if (entry.get(0).equals(DNS_NAME) && name.equalsIgnoreCase((String) entry.get(1))) {
                    return;
                }
            }
            throw new CertificateException("it is not for " + name);
        } catch (CertificateException e) {
            throw new SSLException(e);
        }
    }

    /**
     * Returns a readable description of a connection error, with a suggested fix if one is known.
     */
    String explain(IOException error) {
        String text = error.getMessage() == null ? error.toString() : error.getMessage();
        if (error instanceof UnknownHostException) {
            return "the name can't be resolved (check the URL)";
        }
        if (error instanceof EOFException) {
            return "the server closed the connection" + certificateHint();
        }
        if (error instanceof SSLException) {
            return explainTls(error, text);
        }
        if (error instanceof ConnectException) {
            return text + " (is a server running there?)";
        }
        // A connection reset may mean that the server rejected the client certificate, so include
        // the hint about certificates here too.
        return error.getClass() == SocketException.class ? text + certificateHint() : text;
    }

    private String explainTls(IOException error, String text) {
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause instanceof CertificateException) {
                return "the server's certificate is not trusted: "
                        + cause.getMessage()
                        + howToTrust(cause);
            }
        }
        return "TLS failed: " + text + " (does the port speak TLS?)" + certificateHint();
    }

    /**
     * Suggests a fix for a rejected certificate, if changing a client option would solve the
     * problem.
     */
    private static String howToTrust(Throwable refusal) {
        if (String.valueOf(refusal.getMessage()).matches("Illegal given domain name: .*_.*")) {
            return " (Java refuses a name with an underscore: use tlsAuthority() instead of"
                    + " tlsContext(), or give another name from the certificate with"
                    + " tlsServerName())";
        }
        // Host name verification throws a plain CertificateException, whereas other checks throw a
        // subclass.
        if (refusal.getClass() == CertificateException.class) {
            return " (use a name from the certificate in the URL, or give one with the option"
                    + " tlsServerName())";
        }
        boolean isUnknown = refusal.getCause() instanceof CertPathBuilderException;
        return isUnknown ? " (set its authority with the option tlsAuthority())" : "";
    }

    private String certificateHint() {
        return tls == null
                ? ""
                : " (if it asks for a certificate, set one with the option tlsCertificate())";
    }
}
