package io.github.ticketingproject.wire;

import static io.github.ticketingproject.wire.ConstantsGen.*;

import java.nio.charset.StandardCharsets;
import java.util.Arrays;

/** The first message that a server sends on a new connection. */
public record Greeting(int minVersion, int maxVersion, int mode, int slot, byte[] nonce) {
    private static final byte[] MAGIC = GREETING_MAGIC.getBytes(StandardCharsets.ISO_8859_1);

    /**
     * Parses a complete greeting. The mode field is checked only if the server supports this
     * client's protocol version.
     */
    public static Greeting read(byte[] data) throws Malformed {
        if (data.length != GREETING_BYTES || !isPossible(data, data.length)) {
            throw new Malformed("no greeting from a ticketing server");
        }
        int at = MAGIC.length;
        Greeting greeting =
                new Greeting(
                        data[at] & 0xFF,
                        data[at + 1] & 0xFF,
                        data[at + 2] & 0xFF,
                        data[at + 3] & 0xFF,
                        Arrays.copyOfRange(data, at + 4, data.length));
        if (greeting.speaksOurVersion() && greeting.mode > MODE_CLUSTER) {
            throw new Malformed("mode " + greeting.mode + " is unknown");
        }
        return greeting;
    }

    /** Returns whether these bytes could be the start of a greeting. */
    public static boolean isPossible(byte[] data, int length) {
        int compared = Math.min(length, MAGIC.length);
        return Arrays.equals(data, 0, compared, MAGIC, 0, compared);
    }

    public boolean speaksOurVersion() {
        return minVersion <= PROTOCOL_VERSION && PROTOCOL_VERSION <= maxVersion;
    }
}
