package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Rig.CLIENT_ID;
import static io.github.ticketingproject.wire.ConstantsGen.ERROR_TAKEN_OVER;
import static io.github.ticketingproject.wire.ConstantsGen.ROLE_FOLLOWER;
import static io.github.ticketingproject.wire.ConstantsGen.ROLE_LEADER;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.core.Rig.Outcome;
import java.nio.ByteBuffer;
import org.junit.jupiter.api.Test;

/** Tests the client id of cores that are restored from one snapshot (REQ-BYTES-COPIES). */
class IdentityTest {
    private static final String LEADER = "10.0.0.1:1";
    private static final long FIRST = 0xF1E2_D3C4_B5A6_9788L;
    private static final long OTHER = 0x0000_0000_0000_00FFL;

    private static Rig served(boolean hasRandomId, long nonceEnd) {
        Rig rig = new Rig("10.0.0.1", 0, hasRandomId);
        rig.slot = 0;
        rig.nonceEnd = nonceEnd;
        rig.welcome(ROLE_LEADER, LEADER);
        rig.nonceEnd = OTHER;
        return rig;
    }

    private static void expectHello(Rig rig, long clientId, int number) {
        ByteBuffer hello = ByteBuffer.wrap(rig.hello);
        assertEquals(clientId, hello.getLong(4));
        assertEquals(number, hello.getInt(12));
    }

    @Test
    void copiesWithDifferentGreetingsSendDifferentIds() {
        expectHello(served(true, FIRST), CLIENT_ID ^ FIRST, 1);
        expectHello(served(true, OTHER), CLIENT_ID ^ OTHER, 1);
    }

    @Test
    void theScoutAndLaterConnectionsKeepTheId() {
        Rig rig = served(true, FIRST);
        rig.run(7_500);
        assertTrue(rig.effects.contains("scout 10.0.0.1"));
        rig.slot = 1;
        rig.welcomeScout(ROLE_FOLLOWER, LEADER);
        expectHello(rig, CLIENT_ID ^ FIRST, 2);
        rig.loseConnection();
        rig.welcome(ROLE_LEADER, LEADER);
        expectHello(rig, CLIENT_ID ^ FIRST, 3);
    }

    /** REQ-HOST-DEATH: the core goes on, so the server must still know its releases. */
    @Test
    void aRecoveryKeepsTheId() {
        Rig rig = served(true, FIRST);
        rig.core.recover(Failure.ofShortage(new OutOfMemoryError()), rig.nowNs);
        rig.acquire("k", null, new Outcome());
        rig.welcome(ROLE_LEADER, LEADER);
        expectHello(rig, CLIENT_ID ^ FIRST, 2);
    }

    private static void outrank(Rig rig) {
        rig.acquire("wanted", null, new Outcome());
        rig.loseConnection();
        rig.run(100);
        rig.greet();
        rig.reply('E', 0L, (byte) ERROR_TAKEN_OVER);
        rig.run(500);
        rig.welcome(ROLE_LEADER, LEADER);
    }

    /** REQ-BYTES-NEWID */
    @Test
    void anOutrankedCopyTakesANewIdUnlessItHoldsATicket() {
        Rig copy = served(true, FIRST);
        outrank(copy);
        expectHello(copy, CLIENT_ID ^ FIRST ^ OTHER, 3);
        Rig holder = served(true, FIRST);
        holder.held(null);
        outrank(holder);
        expectHello(holder, CLIENT_ID ^ FIRST, 3);
    }

    @Test
    void aGivenIdIsSentUnchanged() {
        Rig rig = served(false, FIRST);
        expectHello(rig, CLIENT_ID, 1);
        outrank(rig);
        expectHello(rig, CLIENT_ID, 3);
    }
}
