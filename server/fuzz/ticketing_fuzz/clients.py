"""Fuzz targets that feed client data to a server dispatcher or to a cluster's Raft log."""

from collections.abc import Iterator
from typing import NamedTuple

from ticketing_server.cluster import entries
from ticketing_server.cluster.replica import Replica
from ticketing_server.dispatcher.interface import Output, Peer
from ticketing_server.dispatcher.memory import MemoryDispatcher
from ticketing_server.protocol import auth, session_v3
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits
from ticketing_server.protocol.session import ClientSession, Parsed, Session
from ticketing_server.protocol.session_v3 import SessionV3
from ticketing_server.raft.messages import BATCH, NOOP, Entry
from ticketing_server.table import batches
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.lock_table import LockTable
from ticketing_spec import load_spec
from ticketing_spec.codec import decode, split

from ticketing_fuzz.steps import pack, spec_frames, unpack

MS = 1_000_000
SPEC = load_spec()
LIMITS = Limits(waiters_per_key=6, waiters=12, held_keys=24, connections=6)
"""The limits are low, so that short inputs can reach them."""
CONNECTIONS = 4
STRANGER = 3
"""The index of the connection that has not sent a hello yet."""
TIME, LEAVE, AGAIN = 5, 6, 7
"""Action codes for the steps of a fuzz input.

If a step has any other code (0 to 4), its data is fed to a connection.
"""
TURNS_MAX = 5_000
_DAY_NS = 86_400_000 * MS
_ENTROPY_BYTES = 32


class Secret(NamedTuple):
    """The secret shared by the clients and the dispatcher."""

    name: str = "fuzz"
    value: bytes = b"a secret for fuzzing"
    prefix: bytes | None = b""


SECRET = Secret()
RESTRICTED = Secret("team", b"a restricted secret", b"o")
"""The secret of the second connection, unless that uses version 3."""
_VERSION_3 = 3
_LOGGED_VERSIONS = (5, 3, 5)


class Play:
    """Runs a fuzz input's steps against a dispatcher with four connections."""

    def __init__(self, protocols: tuple[int, ...]) -> None:
        self.now = _DAY_NS
        self.dispatcher = MemoryDispatcher(1)
        self.dispatcher.configure(LIMITS, (SECRET, RESTRICTED), self.now)
        self._protocols = protocols
        self._numbers = [0] * CONNECTIONS
        self._opened = 0
        self._closed: set[int] = set()
        for place in range(CONNECTIONS):
            self.open(place)

    def open(self, place: int) -> None:
        """Open a connection, replacing any earlier connection from the same client."""
        self._opened += 1
        number = self._numbers[place] = self._opened
        protocol = self._protocols[place]
        is_old = protocol == _VERSION_3
        entropy = number.to_bytes(_ENTROPY_BYTES, "big")
        self.dispatcher.open(number, Peer("tcp", "fuzz", is_version_3=is_old), entropy, self.now)
        if place != STRANGER:
            hello = _answer(entropy) if is_old else _hello(entropy, place, number, protocol)
            self.dispatcher.feed(number, hello, self.now)

    def step(self, what: int, data: bytes) -> None:
        """Run one step of the fuzz input.

        `what` encodes the action and the connection. If its top bit is clear, `turn` is called
        afterwards.
        """
        place, action = what % CONNECTIONS, what // CONNECTIONS % 8
        number = self._numbers[place]
        if action == TIME:
            self.now += int.from_bytes(data[:4], "big") * MS
        elif action == LEAVE:
            self.dispatcher.eof(number) if data else self.dispatcher.close(number)
        elif action == AGAIN:
            self.open(place)
        else:
            self.dispatcher.feed(number, data, self.now)
        if what < 0x80:
            self.turn()

    def turn(self) -> int | None:
        """Let the dispatcher process its pending input, and then check the output.

        Return the time at which the dispatcher next needs to run.
        """
        outputs, due = self.dispatcher.end_turn(self.now)
        for output in outputs:
            self._check(output)
        self.dispatcher.take_events()
        return due

    def _check(self, output: Output) -> None:
        assert output.connection not in self._closed, "nothing follows the last word"
        if output.close != "no":
            self._closed.add(output.connection)
        if _VERSION_3 not in self._protocols:
            data = output.data
            if data.startswith(c.GREETING_MAGIC):
                data = data[len(c.GREETING_MAGIC) + 4 + auth.NONCE_BYTES :]
            frames, rest = split(SPEC, "server", data)
            assert not rest, "an output has whole frames"
            for frame in frames:
                decode(SPEC, "server", frame)

    def end(self) -> None:
        """Close all connections, and check that no tickets or waiters remain."""
        for number in self._numbers:
            self.dispatcher.close(number)
        for _ in range(TURNS_MAX):
            due = self.turn()
            if due is None:
                break
            self.now = max(self.now + 1, due)
        left = self.dispatcher.counters()
        assert not left.tickets, f"{left.tickets} tickets are held by nobody"
        assert not left.waiters_attached + left.waiters_detached, "somebody waits who is gone"


def _hello(entropy: bytes, client: int, number: int, version: int) -> bytes:
    secret = RESTRICTED if client == 1 else SECRET
    greeting = Session(entropy).greeting
    fields = (client + 1).to_bytes(8, "big") + number.to_bytes(4, "big") + bytes(auth.NONCE_BYTES)
    covered = bytes((version,)) + fields + b"fuzz"
    body = covered[:-4] + auth.client_mac(secret.value, greeting, covered) + b"fuzz"
    return bytes((c.OP_HELLO,)) + len(body).to_bytes(2, "big") + body


def _answer(entropy: bytes) -> bytes:
    greeting = SessionV3(entropy).greeting
    fingerprint = session_v3.FINGERPRINT_STANDALONE
    return session_v3.client_mac(SECRET.value, greeting, fingerprint)


def _play(data: bytes, protocols: tuple[int, ...]) -> None:
    play = Play(protocols)
    play.turn()
    for what, fed in unpack(data):
        play.step(what, fed)
    play.end()


def version_5(data: bytes) -> None:
    """Feed fuzz data to four connections, one of which uses protocol version 4 instead of 5."""
    _play(data, (5, 5, 4, 5))


def version_3(data: bytes) -> None:
    """Feed fuzz data to four connections that share a lock table.

    Three of them use protocol version 3, and the other uses version 5.
    """
    _play(data, (3, 3, 5, 3))


def seeds(version: int) -> Iterator[bytes]:
    """Yield single-client and multi-client seed inputs built from the test vectors."""
    frames = spec_frames(version, "client")
    for frame in frames:
        yield pack((0, frame))
        yield pack((0, frame), (1, frame), (LEAVE * CONNECTIONS, b""), (2, frame))
        yield pack((STRANGER, frame))
    second = (1000).to_bytes(4, "big")
    everything = [(place % STRANGER, frame) for place, frame in enumerate(frames[:40])]
    yield pack(*everything, (TIME * CONNECTIONS, second), (AGAIN * CONNECTIONS, b""), *everything)


def new_links() -> list[TableLink]:
    """Return a link with a label, one of version 3 and a restricted one; see `_LOGGED_VERSIONS`."""
    return [
        TableLink(1, 1, b"client-1", label="müller;go/1".encode()),
        TableLink(1, 2, b"client-2", leaves=True),
        TableLink(1, 3, b"client-3", label=b"team", prefix=b"o"),
    ]


def _session(version: int) -> ClientSession:
    if version == _VERSION_3:
        return SessionV3(bytes(_ENTROPY_BYTES))
    session = Session(bytes(_ENTROPY_BYTES))
    session.version = version
    return session


def _run_of(link: TableLink, taken: Parsed) -> batches.TurnRun:
    if link.leaves:
        return batches.commands_of_version_3(link, taken.commands)
    return batches.frames(link, taken.frames, taken.commands)


def log(data: bytes) -> None:
    """Write three clients' commands to a log, and apply it on a leader and on a follower.

    The follower must be able to decode anything that clients can send, and must end up with the
    same lock table as the leader.
    """
    leader, follower = Replica(), Replica()
    table = leader.table
    assert isinstance(table, LockTable)
    sessions = [_session(version) for version in _LOGGED_VERSIONS]
    noop = entries.encode_noop(LIMITS, 0, 0)
    connects = batches.encode([batches.connect(link) for link in new_links()])
    for replica in (leader, follower):
        replica.apply(Entry(1, 1, NOOP, _DAY_NS, noop))
        replica.apply(Entry(2, 1, BATCH, _DAY_NS, connects))
    now, closed = _DAY_NS, set()
    for what, fed in unpack(data):
        now += what * MS
        number = what % len(sessions)
        if number in closed:
            continue
        link = table.connections[number + 1]
        taken = sessions[number].take(fed, [])
        if taken.closing is not None:
            closed.add(number)
        if not taken.commands:
            continue
        run = _run_of(link, taken)
        runs = [run]
        if len(run.commands) > 1:
            runs = list(batches.cut(run, 1 + what % (len(run.commands) - 1)))
        for part in runs:
            entry = Entry(leader.index + 1, 1, BATCH, now, batches.encode([part]))
            leader.apply(entry, [part])
            follower.apply(entry)
            leader.table.forget_events()
            follower.table.forget_events()
            assert leader.checksum == follower.checksum, "leader and follower differ"
    assert leader.dump() == follower.dump(), "leader and follower have other tables"


def log_seeds() -> Iterator[bytes]:
    """Yield seed inputs built from the version 3 and version 5 test vectors."""
    for number, version in enumerate(_LOGGED_VERSIONS):
        frames = spec_frames(version, "client")
        yield from (pack((number, frame)) for frame in frames)
        whole = [frame for frame in frames if len(frame) > 3][:60]
        yield pack((number, b"".join(whole)))


def entry(data: bytes) -> None:
    """Parse `data` as a log entry payload, and apply the entry if it is valid.

    The first byte says what follows: `N` a NOOP, `1` a batch for table version 1, or else a batch.
    """
    replica = Replica()
    version = 1 if data[:1] in (b"N", b"1") else entries.TABLE_VERSION
    replica.apply(Entry(1, 1, NOOP, _DAY_NS, entries.encode_noop(LIMITS, 0, 0, version)))
    kind = NOOP if data[:1] == b"N" else BATCH
    try:
        replica.apply(Entry(2, 1, kind, _DAY_NS, data[1:]))
    except ValueError:
        return
    Replica.load(replica.dump())


def entry_seeds() -> Iterator[bytes]:
    """Yield valid payloads for log entries of every kind."""
    link = TableLink(1, 1, b"client-1")
    connect = batches.connect(link)
    yield b"N" + entries.encode_noop(LIMITS, 10, 5)
    yield b"B" + batches.encode([connect, batches.detach(link)])
    yield b"B" + batches.encode([batches.force_release(bytes(8), b"k")])
    for link, version in zip(new_links(), _LOGGED_VERSIONS, strict=True):
        for frame in spec_frames(version, "client"):
            taken = _session(version).take(frame, [])
            if taken.closing is None and taken.commands:
                run = _run_of(link, taken)
                yield b"B" + batches.encode([batches.connect(link), run])
                if not link.prefix:
                    yield b"1" + batches.encode([batches.connect(link, 1), run])
