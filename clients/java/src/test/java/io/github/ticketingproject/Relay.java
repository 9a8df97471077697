package io.github.ticketingproject;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;

/** Forwards connections to a server. A test can take the relay down without losing its port. */
final class Relay implements AutoCloseable {
    private final ServerSocket listener =
            new ServerSocket(0, 200, InetAddress.getLoopbackAddress());
    private final Queue<Socket> sockets = new ConcurrentLinkedQueue<>();
    private int targetPort;

    /** Creates a relay. If the server is null, the relay starts as if {@link #cut} was called. */
    Relay(TestServer server) throws IOException {
        targetPort = server == null ? 0 : server.port();
        Driver.startThread("relay", this::accept);
    }

    String url() {
        return "ticketing://127.0.0.1:" + listener.getLocalPort();
    }

    /** Returns a builder for a client that connects through this relay and prints no logs. */
    ClientBuilder client() {
        return TicketingClient.builder().url(url()).logger(new SilentLogger()).releaseOnClose(true);
    }

    synchronized void leadTo(int port) {
        targetPort = port;
    }

    /** Closes all connections, and closes new ones at once. */
    synchronized void cut() throws IOException {
        targetPort = 0;
        for (Socket socket = sockets.poll(); socket != null; socket = sockets.poll()) {
            socket.close();
        }
    }

    /** Closes all connections, and waits until the client has a new one. */
    void reconnect(TicketingClient client) throws Exception {
        synchronized (this) {
            int port = targetPort;
            cut();
            leadTo(port);
        }
        client.ping();
    }

    @Override
    public void close() throws IOException {
        listener.close();
        cut();
    }

    private void accept() {
        while (!listener.isClosed()) {
            try {
                forward(listener.accept());
            } catch (IOException _) {
                // Either the relay was closed, or the client sees its connection end.
            }
        }
    }

    private synchronized void forward(Socket client) throws IOException {
        if (targetPort == 0) {
            client.close();
            return;
        }
        sockets.add(client);
        Socket server = new Socket(InetAddress.getLoopbackAddress(), targetPort);
        sockets.add(server);
        Driver.startThread("relay", () -> copy(client, server));
        Driver.startThread("relay", () -> copy(server, client));
    }

    private static void copy(Socket from, Socket to) {
        try (from;
                to) {
            to.setTcpNoDelay(true);
            from.getInputStream().transferTo(to.getOutputStream());
        } catch (IOException _) {
            // Both sides see the connection end.
        }
    }
}
