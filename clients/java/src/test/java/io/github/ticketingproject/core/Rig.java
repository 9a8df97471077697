package io.github.ticketingproject.core;

import io.github.ticketingproject.Event;
import io.github.ticketingproject.Key;
import io.github.ticketingproject.LostReason;
import io.github.ticketingproject.wire.ConstantsGen;
import io.github.ticketingproject.wire.Proofs;
import io.github.ticketingproject.wire.Reply;
import java.io.ByteArrayOutputStream;
import java.lang.System.Logger.Level;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.function.Consumer;
import java.util.stream.Stream;

/** Runs a core with a scripted server and a clock that the test controls. */
final class Rig implements Effects {
    static final long MS = 1_000_000;
    static final long CLIENT_ID = 0x0123_4567_89AB_CDEFL;
    private static final byte[] SECRET = "s3cret".getBytes(StandardCharsets.US_ASCII);

    final Core core;
    final List<String> effects = new ArrayList<>();
    final Outcome opened = new Outcome();
    long nowNs = 1_000 * MS;
    private final String host;
    private long serial;
    private long scoutSerial;

    /** The highest protocol version that the next greeting offers. */
    int maxVersion = 5;

    /** The slot in the next greeting. 255 stands for a standalone server. */
    int slot = 255;

    /** The last eight bytes of the next greeting. */
    long nonceEnd;

    byte[] hello;

    /** Records a call's outcome when it completes. */
    static final class Outcome implements Call {
        boolean isSettled;
        HeldTicket ticket;
        Failure failure;

        @Override
        public void settled(HeldTicket ticket, Failure failure) {
            isSettled = true;
            this.ticket = ticket;
            this.failure = failure;
        }
    }

    /** Creates a core that is connected. */
    Rig() {
        this("10.0.0.1");
        welcome();
    }

    /**
     * Creates a core that has begun to connect to a host, or to several with commas between them.
     */
    Rig(String host) {
        this(host, 0);
    }

    Rig(String host, long connectForMs) {
        this(host, connectForMs, false);
    }

    Rig(String host, long connectForMs, boolean hasRandomId) {
        this(host, connectForMs, hasRandomId, false);
        open();
    }

    /** Creates a core that has no URL, and has not begun to connect to its default address. */
    static Rig withoutUrl() {
        return new Rig("10.0.0.1", 0, false, true);
    }

    private Rig(String host, long connectForMs, boolean hasRandomId, boolean isUrlUnset) {
        this.host = host;
        List<Endpoint> endpoints =
                Stream.of(host.split(",")).map(one -> new Endpoint(one, 1, null)).toList();
        core =
                new Core(
                        new Settings(
                                endpoints,
                                isUrlUnset,
                                CLIENT_ID,
                                hasRandomId,
                                new byte[16],
                                Labels.given("é t"),
                                "the test",
                                null,
                                new byte[0],
                                Terms.NONE,
                                connectForMs * MS,
                                10_000 * MS,
                                true,
                                true),
                        this);
    }

    void open() {
        core.open(opened, nowNs);
    }

    /** Makes the latest connection attempt succeed. */
    void welcome() {
        welcome(0, "");
    }

    void resolved(String... addresses) {
        core.resolved(host, List.of(addresses), nowNs);
    }

    /** Returns the addresses of all connection attempts. */
    List<String> attempts() {
        return effects.stream()
                .filter(line -> line.startsWith("connect "))
                .map(line -> line.substring(8))
                .toList();
    }

    List<String> warnings() {
        return effects.stream().filter(line -> line.startsWith("WARNING")).toList();
    }

    /** Answers the latest connection attempt as a node with this role and leader. */
    void welcome(int role, String leader) {
        core.connected(serial, SECRET);
        welcome(serial, role, leader);
    }

    /** Answers the latest scout as a node with this role and leader. */
    void welcomeScout(int role, String leader) {
        welcome(scoutSerial, role, leader);
    }

    /** Refuses the latest connection attempt, which has read this secret from its file. */
    void refuse(String secret) {
        core.connected(serial, secret.getBytes(StandardCharsets.US_ASCII));
        greet(serial);
        reply('E', 0L, (byte) ConstantsGen.ERROR_AUTH_FAILED);
    }

    /** Sends only the greeting on the latest connection attempt. */
    void greet() {
        core.connected(serial, SECRET);
        greet(serial);
    }

    private byte[] greet(long serial) {
        byte mode = (byte) (slot == 255 ? 0 : 1);
        byte[] greeting =
                ByteBuffer.allocate(26)
                        .put("TICKET".getBytes(StandardCharsets.US_ASCII))
                        .put(new byte[] {4, (byte) maxVersion, mode, (byte) slot})
                        .putLong(-1)
                        .putLong(nonceEnd)
                        .array();
        core.receive(serial, greeting, greeting.length, nowNs);
        return greeting;
    }

    private void welcome(long serial, int role, String leader) {
        byte[] greeting = greet(serial);
        if (serial != scoutSerial) {
            hello = core.takeOutput(nowNs);
        }
        byte[] nonce = Arrays.copyOfRange(hello, 16, 32);
        byte[] named = leader.getBytes(StandardCharsets.US_ASCII);
        Reply welcome = Reply.welcome(role, 5, new byte[32], new byte[0], named);
        byte[] proof = Proofs.serverProof(SECRET, greeting, nonce, welcome);
        byte[] body =
                ByteBuffer.allocate(67 + named.length)
                        .put((byte) role)
                        .putShort((short) 5)
                        .put(new byte[32])
                        .put(proof)
                        .put(named)
                        .array();
        reply(serial, 'W', body);
    }

    /**
     * Delivers a reply with these fields. A Byte is encoded as one byte, a Short as two, an Integer
     * as four, and any other number as eight.
     */
    void reply(char op, Number... fields) {
        ByteArrayOutputStream body = new ByteArrayOutputStream();
        for (Number field : fields) {
            byte[] bytes = Proofs.bytesOf(field.longValue());
            int size =
                    switch (field) {
                        case Byte _ -> 1;
                        case Short _ -> 2;
                        case Integer _ -> 4;
                        default -> 8;
                    };
            body.write(bytes, 8 - size, size);
        }
        reply(serial, op, body.toByteArray());
    }

    private void reply(long serial, char op, byte[] body) {
        byte[] frame =
                ByteBuffer.allocate(3 + body.length)
                        .put((byte) op)
                        .putShort((short) body.length)
                        .put(body)
                        .array();
        core.receive(serial, frame, frame.length, nowNs);
    }

    /** Advances the clock and lets the core handle any expired deadlines. */
    void pass(long ms) {
        nowNs += ms * MS;
        core.onTime(nowNs);
    }

    /** Like {@link #pass}, but stops at each deadline, so that the core sees no stall. */
    void run(long ms) {
        long endNs = nowNs + ms * MS;
        while (nowNs < endNs) {
            nowNs = Math.clamp(core.nextNs(), nowNs, endNs);
            core.onTime(nowNs);
        }
    }

    void loseConnection() {
        core.disconnected(serial, Failure.ofConnection("gone", null), nowNs);
    }

    /**
     * Drains the core's pending output and returns each frame's opcode, numeric fields and key as
     * text. Pings are omitted.
     */
    List<String> sent() {
        ByteBuffer output = ByteBuffer.wrap(core.takeOutput(nowNs));
        List<String> frames = new ArrayList<>();
        while (output.hasRemaining()) {
            char op = (char) output.get();
            ByteBuffer body = output.slice(output.position() + 2, output.getShort());
            output.position(output.position() + body.remaining());
            if (op != 'P') {
                frames.add(op + " " + numbers(op, body) + StandardCharsets.UTF_8.decode(body));
            }
        }
        return frames;
    }

    private static String numbers(char op, ByteBuffer body) {
        String id = body.getLong() + " ";
        return switch (op) {
            case 'A' -> id + Integer.toUnsignedString(body.getInt()) + " " + body.getInt() + " ";
            case 'M' -> id + body.getInt() + " " + body.getInt() + " " + (int) body.getChar() + " ";
            case 'Q' -> id;
            case 'X' -> id + body.getLong() + " " + body.getInt() + " ";
            default -> id + body.getLong() + " ";
        };
    }

    Request acquire(String key, Long leaseMs, Call call) {
        Terms terms = Terms.NONE.withLeaseMs(leaseMs);
        return core.acquire(List.of(Key.of(key)), terms, call, nowNs);
    }

    /** Acquires the key "k" and returns its ticket, which has token 7. */
    HeldTicket held(Long leaseMs) {
        return granted(Terms.NONE.withLeaseMs(leaseMs));
    }

    /** Like {@link #held}, but with renewal off. */
    HeldTicket fixed(long leaseMs) {
        return granted(Terms.NONE.withLeaseMs(leaseMs).withAutoExtend(false));
    }

    private HeldTicket granted(Terms terms) {
        Outcome outcome = new Outcome();
        Request request = core.acquire(List.of(Key.of("k")), terms, outcome, nowNs);
        sent();
        reply('A', request.id, 7L, 0);
        return outcome.ticket;
    }

    @Override
    public void lookUp(String host, boolean isBackground) {
        effects.add((isBackground ? "refresh " : "look up ") + host);
    }

    @Override
    public void connect(long serial, Endpoint endpoint, String address) {
        this.serial = serial;
        effects.add("connect " + address);
    }

    @Override
    public void scout(long serial, Endpoint endpoint, String address) {
        scoutSerial = serial;
        effects.add("scout " + address);
    }

    @Override
    public void sendAsScout(byte[] hello) {
        this.hello = hello;
        effects.add("hello");
    }

    @Override
    public void disconnect(long serial) {
        effects.add("disconnect");
    }

    @Override
    public void settled(Call call, HeldTicket ticket, Failure failure) {
        call.settled(ticket, failure);
    }

    @Override
    public void lost(Consumer<LostReason> listener, LostReason reason) {
        listener.accept(reason);
    }

    @Override
    public void event(Event event) {
        effects.add(event.getClass().getSimpleName());
    }

    @Override
    public void log(Level level, String text) {
        effects.add(level + " " + text);
    }

    @Override
    public void closed() {
        effects.add("closed");
    }
}
