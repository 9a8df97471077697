package io.github.ticketingproject;

import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;

/** A connection's byte stream. One thread reads from it while another writes to it. */
interface Stream {
    /**
     * Reads the available bytes, blocking until there is at least one. Returns the number read, or
     * -1 at the end of the stream.
     */
    int read(byte[] buffer) throws IOException;

    /** Writes all the bytes. */
    void write(byte[] bytes) throws IOException;

    /** Wraps a TCP connection, with or without TLS. */
    static Stream of(Socket socket) throws IOException {
        InputStream input = socket.getInputStream();
        OutputStream output = socket.getOutputStream();
        return new Stream() {
            @Override
            public int read(byte[] buffer) throws IOException {
                return input.read(buffer);
            }

            @Override
            public void write(byte[] bytes) throws IOException {
                output.write(bytes);
                output.flush();
            }
        };
    }

    /** Wraps a Unix socket. */
    static Stream of(SocketChannel channel) {
        return new Stream() {
            @Override
            public int read(byte[] buffer) throws IOException {
                return channel.read(ByteBuffer.wrap(buffer));
            }

            @Override
            public void write(byte[] bytes) throws IOException {
                ByteBuffer left = ByteBuffer.wrap(bytes);
                while (left.hasRemaining()) {
                    channel.write(left);
                }
            }
        };
    }
}
