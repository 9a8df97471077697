"""The beginning of a relay on the peer port, without I/O. See spec/FORMATS.md."""

import re

from ticketing_server.peers.frames import BadFrame, FrameReader, frame
from ticketing_server.peers.handshake import Handshake, Hello
from ticketing_server.protocol import constants_gen as c

_ADDRESS = re.compile(rb"[!-~]+")


def relayed_client(presented: Hello, connected: Hello | None, protection: int) -> str | None:
    """Return the address of the client that a peer wants to relay, or None to refuse the relay.

    `connected` is the card of the process that is connected in the peer's slot, and `protection`
    is the value in this node's own card.
    """
    is_known = (
        connected is not None
        and connected.node_id == presented.node_id
        and connected.run == presented.run
    )
    fits = protection > 0 and presented.protection == protection
    is_address = _ADDRESS.fullmatch(presented.client_address)
    return presented.client_address.decode() if is_known and fits and is_address else None


class RelayOpening:
    """The follower's side of a new relay, until the leader's greeting has arrived."""

    def __init__(self, handshake: Handshake) -> None:
        self.handshake = handshake
        self.unread = b""
        """The input that the handshake hasn't used. After the handshake, it is for the client."""
        self.is_greeted = False

    def receive(self, data: bytes) -> bytes:
        """Handle the leader's bytes, and return the answer. Raise `BadFrame` or `PeerRefused`."""
        self.unread += data
        answer = b""
        # One frame at a time, because the greeting may follow the last proof in the same read.
        while not self.handshake.is_done:
            if (received := next(FrameReader().feed(self.unread), None)) is None:
                return answer
            self.unread = self.unread[len(frame(*received)) :]
            answer += self.handshake.receive(received)
        if len(self.unread) >= c.GREETING_BYTES:
            if not self.unread.startswith(c.GREETING_MAGIC):
                raise BadFrame("the leader has sent no greeting")
            self.is_greeted = True
        return answer
