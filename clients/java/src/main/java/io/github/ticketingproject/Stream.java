package io.github.ticketingproject;

import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.Socket;
import java.nio.channels.Channels;
import java.nio.channels.SocketChannel;

/** A connection's byte stream. One thread reads from it while another writes to it. */
record Stream(InputStream input, OutputStream output) {
    /** Wraps a TCP connection, with or without TLS. */
    static Stream of(Socket socket) throws IOException {
        return new Stream(socket.getInputStream(), socket.getOutputStream());
    }

    /** Wraps a Unix socket. */
    static Stream of(SocketChannel channel) {
        return new Stream(Channels.newInputStream(channel), Channels.newOutputStream(channel));
    }

    /**
     * Reads the available bytes, blocking until there is at least one. Returns the number read, or
     * -1 at the end of the stream.
     */
    int read(byte[] buffer) throws IOException {
        return input.read(buffer);
    }

    /** Writes all the bytes. */
    void write(byte[] bytes) throws IOException {
        output.write(bytes);
        output.flush();
    }
}
