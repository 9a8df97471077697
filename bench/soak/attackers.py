"""Clients that put as much load on a server as its limits allow.

The `attacks` module measures how much they slow down other clients.
"""

from __future__ import annotations

import hashlib
import hmac
import resource
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from struct import Struct, pack
from typing import NamedTuple

from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import constants_v3_gen as v3
from ticketing_server.protocol.session_v3 import client_mac

FOREVER = 0xFFFFFFFF
TOGETHER_S = 30.0
"""The time from the start of the `leases_end_together` attack until its leases expire."""
LEASES = 1_000_000
"""The highest number of keys that an attacker holds."""
WAITERS = 99_000
"""The number of requests that an attacker queues for one key, just below the server's limit."""
READERS = 100_000
LATE_MS_MAX = 50
"""How long a backlog of expired leases may delay a waiter."""
IDLE_CONNECTIONS = 10_000
_BATCH = 1_000
_GRANT = Struct("11x8s4x")
_IDLE_S = 3.0
_TIMEOUT_S = 30.0


class Victim(NamedTuple):
    """The server under attack. Its secret must be empty."""

    address: tuple[str, int]
    v3_address: tuple[str, int]
    fingerprint: bytes
    """The fingerprint that version 3 clients need for the handshake."""


def _frame(op: int, body: bytes) -> bytes:
    return pack(">BH", op, len(body)) + body


_PING = _frame(c.OP_PING, bytes(8))


class _Stream:
    """Sends and receives frames of either protocol version."""

    def __init__(self, address: tuple[str, int]) -> None:
        self.socket = socket.create_connection(address, _TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = self.socket.makefile("rb")
        self._discarded = b""
        """The first chunk of data that `discard` has read."""

    def close(self) -> None:
        """Close the connection."""
        self._reader.close()
        self.socket.close()

    def _read(self, size: int) -> bytes:
        data = self._reader.read(size)
        if len(data) < size:
            raise ConnectionError("the server closed the connection")
        return data

    def read_frame(self) -> tuple[int, bytes]:
        """Read the next frame, and return its opcode and body."""
        head = self._read(3)
        return head[0], self._read(head[1] << 8 | head[2])

    def discard(self) -> threading.Thread:
        """Start a thread that discards all replies until the server closes the connection."""
        self.socket.settimeout(None)

        def read() -> None:
            with suppress(OSError):
                while data := self.socket.recv(1 << 20):
                    self._discarded = self._discarded or data

        thread = threading.Thread(target=read, daemon=True)
        thread.start()
        return thread

    def flood(self, frames: Iterable[bytes]) -> None:
        """Send frames, then disconnect once the server has processed all of them."""
        reader = self.discard()
        self.send(frames)
        # Closing the socket would reset the connection, and discard the requests still in transit.
        self.socket.shutdown(socket.SHUT_WR)
        reader.join()
        if not self._discarded or self._discarded[0] in (c.REPLY_ERROR, v3.REPLY_ERROR):
            sys.exit(f"the server did not accept the attack's requests: {self._discarded[:80]!r}")

    def send(self, frames: Iterable[bytes]) -> None:
        """Send frames as fast as the server accepts them."""
        waiting: list[bytes] = []
        for frame in frames:
            waiting.append(frame)
            if len(waiting) == _BATCH:
                self.socket.sendall(b"".join(waiting))
                waiting.clear()
        self.socket.sendall(b"".join(waiting))


class Connection(_Stream):
    """A client connection of the current protocol version."""

    def __init__(self, address: tuple[str, int], client_id: int, number: int = 1) -> None:
        """Connect to the server and complete the handshake."""
        super().__init__(address)
        greeting = self._read(c.GREETING_BYTES)
        head = pack(">BQI16s", c.PROTOCOL_VERSION, client_id, number, bytes(16))
        label = b"attacks;python/0"
        proof = hmac.digest(b"", c.MAC_CONTEXT_CLIENT + greeting + head + label, hashlib.sha256)
        self.socket.sendall(_frame(c.OP_HELLO, head + proof + label))
        op, body = self.read_frame()
        if op != c.REPLY_WELCOME:
            raise ConnectionError(f"not welcomed: {body!r}")

    def read_token(self) -> bytes:
        """Read the next frame, which must be a grant, and return its token."""
        op, body = self.read_frame()
        if op != c.REPLY_GRANTED:
            raise ConnectionError(f"not granted: {op} {body!r}")
        return body[8:16]

    def hold_batch(self, first: int, lease_ms: int) -> list[bytes]:
        """Acquire a batch of consecutively numbered keys, and return their tokens.

        Frames are encoded and decoded in bulk, because the attacker shares the server's CPUs.
        """
        head = acquire(1, b"000000", lease_ms=lease_ms)[:-6]
        self.socket.sendall(b"".join([b"%s%06d" % (head, first + n) for n in range(_BATCH)]))
        grants = self._read(_BATCH * _GRANT.size)
        if set(grants[:: _GRANT.size]) != {c.REPLY_GRANTED}:
            raise ConnectionError(f"not all keys from {first} onwards were granted")
        return [token for (token,) in _GRANT.iter_unpack(grants)]

    def hold_and_release(self, key: bytes) -> tuple[float, float]:
        """Acquire a lock and release it immediately. Return how long each step took, in ms."""
        begun_s = time.monotonic()
        self.socket.sendall(acquire(1, key, wait_ms=0))
        token = self.read_token()
        granted_s = time.monotonic()
        self.socket.sendall(release(token, key))
        op, body = self.read_frame()
        if op != c.REPLY_RELEASED:
            raise ConnectionError(f"not released: {op} {body!r}")
        return 1000 * (granted_s - begun_s), 1000 * (time.monotonic() - granted_s)


class ConnectionV3(_Stream):
    """A version 3 client connection."""

    def __init__(self, victim: Victim) -> None:
        """Connect to the server and complete the handshake."""
        super().__init__(victim.v3_address)
        self.socket.sendall(client_mac(b"", self._read(v3.GREETING_BYTES), victim.fingerprint))
        if self._read(1)[0] != v3.VERDICT_ACCEPTED:
            raise ConnectionError("the server rejected the version 3 handshake")


def acquire(number: int, *keys: bytes, wait_ms: int = FOREVER, lease_ms: int = 600_000) -> bytes:
    """Encode an acquire request for one or more keys, which must be in ascending order."""
    head = pack(">QII", number, wait_ms, lease_ms)
    if len(keys) == 1:
        return _frame(c.OP_ACQUIRE, head + keys[0])
    return _frame(c.OP_ACQUIRE_SET, head + _key_set(keys))


def acquire_shared(number: int, key: bytes, lease_ms: int) -> bytes:
    """Encode a reader's acquire request."""
    head = pack(">QIIH", number, FOREVER, lease_ms, c.HOLDER_LIMIT_SHARED)
    return _frame(c.OP_ACQUIRE_LIMITED, head + key)


def acquire_v3(number: int, *keys: bytes, wait_s: int = 250) -> bytes:
    """Encode a version 3 acquire request; see `acquire`."""
    head = pack(">QBB", number, wait_s, v3.LEASE_S_MAX)
    if len(keys) == 1:
        return _frame(v3.OP_ACQUIRE, head + keys[0])
    return _frame(v3.OP_ACQUIRE_SET, head + _key_set(keys))


def _key_set(keys: tuple[bytes, ...]) -> bytes:
    return bytes((len(keys),)) + b"".join(bytes((len(key),)) + key for key in keys)


def release(token: bytes, key: bytes) -> bytes:
    """Encode a request to release a ticket."""
    return _frame(c.OP_RELEASE, bytes(8) + token + key)


def nothing(_victim: Victim) -> None:
    """Do nothing for a few seconds, to measure the baseline latency without an attack."""
    time.sleep(_IDLE_S)


def flood(victim: Victim) -> None:
    """Send a million acquire requests without waiting for the replies."""
    attacker = Connection(victim.address, 666)
    attacker.flood(acquire(number, b"k", wait_ms=0) for number in range(1, 1_000_001))


def flood_v3(victim: Victim) -> None:
    """Do the same as `flood`, using protocol version 3."""
    attacker = ConnectionV3(victim)
    attacker.flood(acquire_v3(number, b"k", wait_s=0) for number in range(1, 1_000_001))


def never_read(victim: Victim) -> None:
    """Send requests without reading any replies, until the server stops accepting data."""
    attacker = Connection(victim.address, 666)
    attacker.socket.settimeout(_IDLE_S)
    with suppress(TimeoutError):
        attacker.send(acquire(number, b"k", wait_ms=0) for number in range(1, 5_000_001))
        sys.exit("the server kept reading from a client that doesn't read its replies")


def idle_connections(victim: Victim) -> None:
    """Open `IDLE_CONNECTIONS` connections, which then only ping as idle clients do."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (IDLE_CONNECTIONS + 256, most))
    crowd: list[Connection] = []
    pause_s = c.KEEPALIVE_S_CLUSTER / IDLE_CONNECTIONS
    pinged, begun_s = 0, time.monotonic()
    while len(crowd) < IDLE_CONNECTIONS or pinged < 3 * IDLE_CONNECTIONS:
        if len(crowd) < IDLE_CONNECTIONS:
            crowd.append(Connection(victim.address, 1_000 + len(crowd)))
        else:
            time.sleep(10 * pause_s)
        while begun_s + pinged * pause_s < time.monotonic():
            if (place := pinged % IDLE_CONNECTIONS) < len(crowd):
                crowd[place].send([_PING])
            pinged += 1
    for connection in crowd:
        connection.send([_PING])
        if connection.read_frame()[0] != c.REPLY_PING:
            sys.exit("the server closed an idle connection")


def pings(victim: Victim) -> None:
    """Send a million pings without waiting for the replies."""
    attacker = Connection(victim.address, 666)
    attacker.flood(_PING for _ in range(1_000_000))


def leave_with_many_sets(victim: Victim) -> None:
    """Queue many multi-key requests that all share one key, then disconnect."""
    attacker = Connection(victim.address, 666)
    attacker.flood(acquire(number, b"k", b"l%06d" % number) for number in range(1, WAITERS))


def leave_with_many_sets_v3(victim: Victim) -> None:
    """Do the same as `leave_with_many_sets`, using protocol version 3."""
    attacker = ConnectionV3(victim)
    attacker.flood(acquire_v3(number, b"k", b"l%06d" % number) for number in range(1, WAITERS))


def one_request_id(victim: Victim) -> None:
    """Send many multi-key requests that have the same request id but different keys."""
    attacker = Connection(victim.address, 666)
    attacker.flood(acquire(7, b"k", b"l%06d" % number) for number in range(WAITERS))


def releases_that_grant_sets(victim: Victim) -> None:
    """Release 2,000 tickets of 16 keys each, where every key has a waiter that wants 16 keys."""
    attacker = Connection(victim.address, 666)
    held = [[b"%04d%02d" % (ticket, key) for key in range(16)] for ticket in range(2_000)]
    attacker.send(acquire(1, *keys) for keys in held)
    releases = [release(attacker.read_token(), keys[0]) for keys in held]
    attacker.send(
        acquire(2 + int(key), key, *(b"x%s%02d" % (key, other) for other in range(15)))
        for keys in held
        for key in keys
    )
    attacker.flood(releases)


def cancel_sets(victim: Victim) -> None:
    """Queue 32,000 acquire requests, each for 16 keys, then cancel them all.

    Each request id is used 16 times, so each cancel request makes the server remove 16 waiters at
    once.
    """
    attacker = Connection(victim.address, 666)
    others = [b"l%02d" % place for place in range(15)]

    def frames() -> Iterator[bytes]:
        yield acquire(1, b"k")
        for number in range(2, 2_002):
            for place in range(16):
                keys = (b"%02d%s" % (place, other) for other in others)
                yield acquire(number, *sorted((b"k", *keys)))
        for number in range(2, 2_002):
            yield _frame(c.OP_CANCEL, pack(">QQ", 1 << 32, number) + b"k")

    attacker.flood(frames())


def take_over(victim: Victim) -> None:
    """Connect 100 times with the same client id, and queue 10,000 requests each time.

    Each new connection replaces the previous one.
    """
    for number in range(1, 101):
        attacker = Connection(victim.address, 666, number)
        attacker.discard()
        attacker.send(acquire(place, b"k") for place in range(1, 10_001))


def leases_end_together(victim: Victim) -> None:
    """Acquire `LEASES` keys, with leases that all expire in the same second."""
    _let_leases_end(Connection(victim.address, 666), victim)


def leases_end_with_waiters(victim: Victim) -> None:
    """Do the same as `leases_end_together`, while many of the attacker's requests are queued."""
    attacker = Connection(victim.address, 666)
    attacker.send(acquire(number, b"k") for number in range(2, WAITERS))
    attacker.read_token()
    _let_leases_end(attacker, victim)


def _let_leases_end(attacker: Connection, victim: Victim) -> None:
    end_s = time.monotonic() + TOGETHER_S
    for first in range(0, LEASES, _BATCH):
        lease_ms = int(1000 * (end_s - time.monotonic()))
        if lease_ms < 1000:
            sys.exit(f"only {first} of {LEASES} keys were acquired before the leases ran out")
        # A lease starts when it is granted, so requests must not pile up in the socket buffers.
        attacker.hold_batch(first, lease_ms)
    expired, bystander = 0, None
    while expired < LEASES:
        # Stay connected, so that the server also has to send a notice for every expired lease.
        attacker.send([_PING])
        while attacker.read_frame()[0] == c.REPLY_DROPPED:
            expired += 1
        if expired and bystander is None:
            bystander = Connection(victim.address, 2)
            _wait_behind_dead_holders(bystander)
        time.sleep(0.1)


def _wait_behind_dead_holders(bystander: Connection) -> None:
    """Check that a waiter gets its key promptly when the previous holder's lease expires."""
    lease_ms = 100
    for number in range(10):
        key = b"dead %d" % number
        begun_s = time.monotonic()
        bystander.send([acquire(1, key, lease_ms=lease_ms), acquire(2, key)])
        bystander.read_token()
        bystander.read_frame()  # The notice that the first lease has expired.
        bystander.read_token()
        late_ms = 1000 * (time.monotonic() - begun_s) - lease_ms
        if late_ms > LATE_MS_MAX:
            sys.exit(f"a waiter got its key {late_ms:.0f} ms after the holder's lease had expired")


def release_the_oldest_last(victim: Victim) -> None:
    """Acquire `LEASES` keys, then release the first half of them in reverse order.

    If the server removes lease deadlines lazily, the final release forces it to discard half a
    million stale entries at once.
    """
    attacker = Connection(victim.address, 666)
    tokens = _hold_all(attacker)
    attacker.flood(
        release(tokens[place], b"%06d" % place) for place in reversed(range(LEASES // 2))
    )


def extend_and_release_all(victim: Victim) -> None:
    """Acquire `LEASES` keys, extend every lease, and then release them all, in scattered order.

    Each of these requests leaves a stale deadline behind, and the order defeats the CPU's caches.
    """
    attacker = Connection(victim.address, 666)
    tokens = _hold_all(attacker)

    def frames() -> Iterator[bytes]:
        for place in _scattered(LEASES):
            yield _frame(c.OP_EXTEND, pack(">Q8sI", 1, tokens[place], 900_000) + b"%06d" % place)
        for place in _scattered(LEASES):
            yield release(tokens[place], b"%06d" % place)

    attacker.flood(frames())


def fill_all_queues(victim: Victim) -> None:
    """Queue almost a million requests with timeouts, then cancel them in scattered order."""
    attacker = Connection(victim.address, 666)
    count = 10 * WAITERS

    def frames() -> Iterator[bytes]:
        for number in range(count):
            yield acquire(1 + number, b"%d" % (number % 10), wait_ms=600_000)
        for number in _scattered(count):
            yield _frame(c.OP_CANCEL, pack(">QQ", 1 << 32, 1 + number) + b"%d" % (number % 10))

    attacker.flood(frames())


def grant_many_readers(victim: Victim) -> None:
    """Queue `READERS` readers behind a writer and release it, five times.

    The readers' tickets are released in odd rounds, and expire together in even rounds.
    """
    attacker = Connection(victim.address, 666)
    for turn in range(5):
        key, lease_ms = b"k%d" % turn, 600_000 if turn % 2 else 1_000
        attacker.send([acquire(1, key)])
        writer = attacker.read_token()
        attacker.send(acquire_shared(2 + number, key, lease_ms) for number in range(READERS))
        attacker.send([release(writer, key)])
        tokens: list[bytes] = []
        ended = 0
        while len(tokens) < READERS or (ended < READERS and not turn % 2):
            op, body = attacker.read_frame()
            if op == c.REPLY_GRANTED:
                tokens.append(body[8:16])
            elif op == c.REPLY_DROPPED:
                ended += 1
            elif op != c.REPLY_RELEASED:
                sys.exit(f"a reader was not granted the key: {op} {body!r}")
        for first in range(0, READERS if turn % 2 else 0, _BATCH):
            attacker.send(release(token, key) for token in tokens[first : first + _BATCH])
            if {attacker.read_frame()[0] for _ in range(_BATCH)} != {c.REPLY_RELEASED}:
                sys.exit("a reader's ticket was not released")


def inspect_flood(victim: Victim) -> None:
    """Ask 200,000 times who holds a key that has more readers than a reply can list."""
    attacker = Connection(victim.address, 666)
    attacker.send(acquire_shared(1 + number, b"k", 600_000) for number in range(20))
    attacker.flood(_frame(c.OP_INSPECT, bytes(8) + b"k") for _ in range(200_000))


def _hold_all(attacker: Connection) -> list[bytes]:
    """Acquire `LEASES` keys, and return their tokens."""
    tokens = []
    for first in range(0, LEASES, _BATCH):
        tokens += attacker.hold_batch(first, 600_000)
    return tokens


def _scattered(count: int) -> Iterator[int]:
    """Yield every number below `count` once, in scattered order (the stride is prime)."""
    return (number * 104_729 % count for number in range(count))


ATTACKS: dict[str, Callable[[Victim], None]] = {
    attack.__name__: attack
    for attack in (
        nothing,
        flood,
        flood_v3,
        never_read,
        idle_connections,
        pings,
        leave_with_many_sets,
        leave_with_many_sets_v3,
        one_request_id,
        releases_that_grant_sets,
        cancel_sets,
        take_over,
        fill_all_queues,
        leases_end_together,
        leases_end_with_waiters,
        release_the_oldest_last,
        extend_and_release_all,
        grant_many_readers,
        inspect_flood,
    )
}
