"""Fuzz target for data from other nodes, both before and after authentication."""

import asyncio
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, cast

from ticketing_server.driver.peers.connection import Channel
from ticketing_server.driver.peers.host import PeerKeys, PeerSettings
from ticketing_server.driver.peers.transport import Peers
from ticketing_server.peers import frames
from ticketing_server.peers.handshake import (
    BULK,
    CONTROL,
    RELAY,
    Handshake,
    Hello,
    PeerRefused,
    decode_card,
    decode_opening,
)
from ticketing_server.peers.messages import Found, PeerHello
from ticketing_server.peers.relays import RelayOpening
from ticketing_server.protocol.constants_gen import GREETING_BYTES, GREETING_MAGIC
from ticketing_server.protocol.formats_gen import CHECKSUM_BYTES, PROTECTION_SECRET
from ticketing_server.raft import messages as raft
from ticketing_server.raft.configuration import Configuration
from ticketing_server.settings.addresses import Address

from ticketing_fuzz.steps import pack, unpack

SECRET = b"a cluster secret for fuzzing"
STRANGER = 2
"""The index of the unauthenticated connection."""
WHOLE = 4
"""If a fuzz step has this flag, its data supplies a frame's type and body.

The fuzz target completes the frame by adding the length and a valid checksum.
"""
CARD = 64
"""If a fuzz step has this flag, its data is parsed as a peer's card.

The card is the part of the handshake that is sent only to authenticated peers. The data is also
presented as the card of a relay, and as the bytes with which a leader answers a relay.
"""
_CLUSTER = b"c" * 16


class _Loop:
    """A stub event loop with only the methods that connections need. Its timers never fire."""

    def create_future(self) -> Any:
        """Return a future-like object."""
        return _Later()

    def time(self) -> float:
        """Return a time that stands still."""
        return 0.0

    def call_later(self, *_: object) -> Any:
        """Return a timer that can be cancelled."""
        return _Later()


class _Later:
    is_done = False

    def done(self) -> bool:
        return self.is_done

    def set_result(self, _: object) -> None:
        self.is_done = True

    def cancel(self) -> None:
        """Do nothing, because the timer was never started."""


class _Transport:
    """A stub transport that collects all output in `written`."""

    def __init__(self) -> None:
        self.written = b""
        self.is_closed = False

    def write(self, data: bytes) -> None:
        self.written += data

    def close(self) -> None:
        self.is_closed = True

    abort = close

    def is_closing(self) -> bool:
        return self.is_closed

    def get_extra_info(self, _: str) -> None:
        return None

    def set_write_buffer_limits(self, **_: int) -> None:
        """Do nothing, because this transport has no write buffer limit."""

    def get_write_buffer_size(self) -> int:
        return 0


class _Host:
    """A stub host that checks incoming messages and ignores all other events."""

    def hello(self) -> PeerHello:
        return PeerHello(8, 1, _CLUSTER, False, b"127.0.0.1:2", (1, 1))

    def peer_up(self, hello: PeerHello) -> None:
        """Ignore the event."""

    def peer_down(self, node_id: int) -> None:
        """Ignore the event."""

    def message(self, message: frames.PeerMessage) -> None:
        """Check that the message survives an encode/decode round trip."""
        ((kind, body),) = frames.FrameReader(frames.FRAME_BYTES_MAX).feed(frames.encode(message))
        again = frames.decode(kind, body, message.sender, message.to)
        assert again == message, "a message is not what it was when it is sent on"

    def measured(self, round_trip_ns: int) -> None:
        assert round_trip_ns >= 0

    def applied(self) -> tuple[int, bytes]:
        return 0, bytes(CHECKSUM_BYTES)

    def peer_applied(self, slot: int, index: int, checksum: bytes) -> None:
        assert len(checksum) == CHECKSUM_BYTES

    def receiving(self, node_id: int) -> None:
        """Ignore the event."""

    def snapshot(self, message: raft.InstallSnapshot, file: bytes) -> None:
        """Ignore the event."""

    def met_other_cluster(self, hello: Hello) -> None:
        """Ignore the event."""

    def peer_event(self, level: str, name: str, fields: dict[str, object], text: str) -> None:
        """Ignore the event."""


class _Relays:
    """A stub for the leader's end of relays, which checks the client's address."""

    def adopt(self, transport: Any, address: str) -> bool:
        assert re.fullmatch(r"[!-~]+", address), "an address could forge a line in the log"
        return True

    def peer_down(self, slot: int) -> None:
        """Ignore the event."""

    def secret_removed(self) -> None:
        """Ignore the event."""


def _hello(channel: int, pair: int) -> Hello:
    return Hello(channel, pair, bytes(32), 7, 1, 0, 3, False, _CLUSTER, b"127.0.0.1:1", (1, 1))


def _connect(peers: Peers) -> Channel:
    channel = Channel(peers, peers._handshake(None), "fuzz")
    channel.connection_made(cast(asyncio.Transport, _Transport()))
    return channel


def _prove(channel: Channel, number: int, hello: Callable[[int, int], Hello] = _hello) -> None:
    """Act as the node in slot 0, and complete the handshake with the correct secret."""
    dialer = Handshake(hello, (SECRET,), dialed=(number, 9, 1))
    said = dialer.begin()
    while said:
        channel.data_received(said)
        transport = channel.transport
        answer, transport.written = transport.written, b""
        said = b"".join(dialer.receive(frame) for frame in frames.FrameReader().feed(answer))


def _offer_relay(peers: Peers, card: bytes) -> None:
    channel = _connect(peers)
    with suppress(PeerRefused):
        said = decode_card(decode_opening(_hello(RELAY, 9).opening()), card)
        _prove(channel, RELAY, lambda *_: said)
        is_fit = (said.node_id, said.run, said.protection) == (7, 1, PROTECTION_SECRET)
        assert is_fit or not channel.is_adopted, "a stranger's relay was accepted"
    assert channel.pair is None, "a relay became part of a pair"
    channel.connection_lost(None)


def _answer_relay(data: bytes) -> None:
    """Give a follower's new relay this data before its handshake, and after it."""
    own = _hello(RELAY, 9)._replace(node_id=8, slot=1)
    for is_authenticated in (False, True):
        opening = RelayOpening(Handshake(_hello, (SECRET,), dialed=(RELAY, 9, 1)))
        leader = Handshake(lambda *_: own, (SECRET,), dialed=None)
        said = opening.handshake.begin()
        while said and is_authenticated:
            said = opening.receive(b"".join(map(leader.receive, frames.FrameReader().feed(said))))
        with suppress(frames.BadFrame, PeerRefused):
            opening.receive(data)
        is_greeting = len(data) >= GREETING_BYTES and data.startswith(GREETING_MAGIC)
        assert opening.is_greeted == (is_authenticated and is_greeting), "a greeting is misjudged"


def run(data: bytes) -> None:
    """Feed fuzz data to three connections.

    Two are an authenticated peer's control and bulk connections. The third is unauthenticated.
    """
    settings = PeerSettings(8, 1, (Address("127.0.0.1", 1),) * 3, protection=PROTECTION_SECRET)
    peers = Peers(settings, PeerKeys((SECRET,)), _Host())
    peers.relays = _Relays()
    peers.loop = cast(asyncio.AbstractEventLoop, _Loop())
    channels = [_connect(peers) for _ in (CONTROL, BULK, STRANGER)]
    for number in (CONTROL, BULK):
        _prove(channels[number], number)
    assert channels[CONTROL].pair is not None, "the pair is up"
    for what, fed in unpack(data):
        if what & CARD:
            _offer_relay(peers, fed)
            _answer_relay(fed)
            continue
        channel = channels[what % len(channels)]
        if fed and not channel.transport.is_closed:
            if what & WHOLE:
                fed = frames.frame(fed[0], fed[1:])
            channel.data_received(fed)
    for channel in channels:
        channel.connection_lost(None)


def seeds() -> Iterator[bytes]:
    """Yield seed inputs that cover every combination of frame type and connection."""
    entry = raft.Entry(5, 1, raft.BATCH, 9, b"payload")
    configuration = Configuration(_CLUSTER, ((0, 7), (1, 8)), 3)
    snapshot = raft.InstallSnapshot(7, 8, 2, raft.Snapshot(4, 1, 9, configuration), 3)
    whole = [
        frames.encode(message)
        for message in (
            raft.Append(7, 8, 2, 4, 1, (entry, raft.Entry(6, 1, raft.NOOP, 9, b"")), 4, 3),
            raft.AppendReply(7, 8, 2, True, 4, 3, 2, 1),
            raft.Heartbeat(7, 8, 2, 4, 3),
            raft.HeartbeatReply(7, 8, 2, 3),
            raft.VoteRequest(7, 8, 2, True, 4, 1, False),
            raft.VoteReply(7, 8, 2, 3, True, False),
            raft.TimeoutNow(7, 8, 2),
            Found(7, 8, entry),
        )
    ]
    whole += [
        frames.encode_snapshot(snapshot, 5) + frames.frame(frames.CHUNK, b"piece"),
        frames.frame(frames.PING),
        frames.frame(frames.IDENTITY, b"\0", _CLUSTER),
        frames.frame(frames.HELLO, _hello(CONTROL, 3).opening()),
        frames.frame(frames.PROOF, bytes(32)),
        frames.frame(frames.REFUSED, b"no"),
    ]
    for frame in whole:
        for number in (CONTROL, BULK, STRANGER):
            yield pack((number, frame))
            # Leave out the length and the checksum, which the target adds.
            yield pack((number + 3 * WHOLE, frame[8:]))
    yield pack((BULK, b"".join(whole)))
    yield pack((CARD, _hello(CONTROL, 3).card()))
    relay = _hello(RELAY, 9)
    yield pack((CARD, relay._replace(protection=PROTECTION_SECRET).card()))
    yield pack((CARD, GREETING_MAGIC.ljust(GREETING_BYTES)))
    yield pack((STRANGER, frames.frame(frames.HELLO, relay.opening())))
