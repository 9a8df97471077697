package io.github.ticketingproject;

import io.github.ticketingproject.core.Arguments;
import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;

/**
 * The name of a lock: 1 to 128 arbitrary bytes. Most programs use strings as keys; this class is
 * needed only to pass binary keys to {@link TicketingClient#acquireKeys}.
 *
 * <p>Keys are sorted in unsigned byte order.
 */
public final class Key implements Comparable<Key> {
    private final byte[] bytes;

    private Key(byte[] bytes) {
        Arguments.checkKeyLength(bytes.length, 0);
        this.bytes = bytes;
    }

    /**
     * Creates a key from the UTF-8 encoding of a string.
     *
     * @param text the text
     * @return the key
     * @throws TicketingException with {@link TicketingException.Kind#INVALID_ARGUMENT} if the text
     *     is empty, too long or not valid Unicode
     */
    public static Key of(String text) {
        try {
            ByteBuffer encoded = StandardCharsets.UTF_8.newEncoder().encode(CharBuffer.wrap(text));
            return new Key(Arrays.copyOf(encoded.array(), encoded.limit()));
        } catch (CharacterCodingException _) {
            throw Arguments.invalid("the key is not valid Unicode: it has half a surrogate pair");
        }
    }

    /**
     * Creates a key from the given bytes.
     *
     * @param bytes the bytes, which are copied
     * @return the key
     * @throws TicketingException with {@link TicketingException.Kind#INVALID_ARGUMENT} if the array
     *     is empty or too long
     */
    public static Key of(byte[] bytes) {
        return new Key(bytes.clone());
    }

    /**
     * Returns this key's bytes.
     *
     * @return a copy of the bytes
     */
    public byte[] toBytes() {
        return bytes.clone();
    }

    @Override
    public int compareTo(Key other) {
        return Arrays.compareUnsigned(bytes, other.bytes);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof Key key && Arrays.equals(bytes, key.bytes);
    }

    @Override
    public int hashCode() {
        return Arrays.hashCode(bytes);
    }

    /** Returns the key as text, replacing invalid UTF-8 with U+FFFD. */
    @Override
    public String toString() {
        return new String(bytes, StandardCharsets.UTF_8);
    }
}
