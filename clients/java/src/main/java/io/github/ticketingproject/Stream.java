package io.github.ticketingproject;

import java.io.Closeable;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.Socket;
import java.nio.ByteBuffer;

/** A connection's byte stream. One thread reads from it while another writes to it. */
interface Stream extends Closeable {
    /** Waits until there may be bytes to read, unless {@link #read} itself waits for them. */
    default void awaitInput() throws IOException {}

    /** Reads the available bytes. Returns their number, or -1 at the end of the stream. */
    int read(byte[] buffer) throws IOException;

    /** Writes all the remaining bytes of a wrapped array. */
    void write(ByteBuffer bytes) throws IOException;

    /** Frees what {@link Attempt#giveUp} leaves open. The reader thread calls it as it ends. */
    @Override
    default void close() throws IOException {}

    /** Wraps a blocking socket, which TLS and proxies need. */
    static Stream of(Socket socket) throws IOException {
        InputStream input = socket.getInputStream();
        OutputStream output = socket.getOutputStream();
        return new Stream() {
            @Override
            public int read(byte[] buffer) throws IOException {
                return input.read(buffer);
            }

            @Override
            public void write(ByteBuffer bytes) throws IOException {
                output.write(bytes.array(), bytes.position(), bytes.remaining());
                output.flush();
            }
        };
    }
}
