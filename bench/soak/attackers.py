"""Clients that put as much load on a server as its limits allow.

The `attacks` module measures how much they slow down other clients.
"""

import resource
import select
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import count, islice
from struct import pack

from ticketing_conformance.frame_socket import frame
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.protocol import constants_gen as c

from bench.soak.raw_client import (
    BATCH,
    PING,
    Connection,
    ConnectionV3,
    Victim,
    acquire,
    acquire_shared,
    acquire_v3,
    gates,
    inspect,
    long_key,
    long_reader,
    long_set,
    release,
)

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
NON_READERS = 700
_INSPECTS = 4_000
_REFUSED_SETS = 50_000
_EXTRA_KEYS_MS = round(45_000 * TIME_SCALE)
"""The lease of the keys above the limit. The server can't grant again until they have expired."""
_IDLE_S = 3.0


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
    _allow_files(IDLE_CONNECTIONS)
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
                crowd[place].send([PING])
            pinged += 1
    for connection in crowd:
        connection.send([PING])
        if connection.expect_frame()[0] != c.REPLY_PING:
            sys.exit("the server closed an idle connection")


def pings(victim: Victim) -> None:
    """Send a million pings without waiting for the replies."""
    attacker = Connection(victim.address, 666)
    attacker.flood(PING for _ in range(1_000_000))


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
        acquire(2 + int(key), key, *(b"x%s%02d" % (key, n) for n in range(15)), lease_ms=20_000)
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
            yield frame(c.OP_CANCEL, pack(">QQ", 1 << 32, number) + b"k")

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
    for first in range(0, LEASES, BATCH):
        lease_ms = int(1000 * (end_s - time.monotonic()))
        if lease_ms < 1000:
            sys.exit(f"only {first} of {LEASES} keys were acquired before the leases ran out")
        # A lease starts when it is granted, so requests must not pile up in the socket buffers.
        attacker.hold_batch(first, lease_ms)
    expired, bystander = 0, None
    while expired < LEASES:
        # Stay connected, so that the server also has to send a notice for every expired lease.
        attacker.send([PING])
        while attacker.expect_frame()[0] == c.REPLY_DROPPED:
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
        bystander.expect_frame()  # The notice that the first lease has expired.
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
            yield frame(c.OP_EXTEND, pack(">Q8sI", 1, tokens[place], 900_000) + b"%06d" % place)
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
            yield frame(c.OP_CANCEL, pack(">QQ", 1 << 32, 1 + number) + b"%d" % (number % 10))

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
            op, body = attacker.expect_frame()
            if op == c.REPLY_GRANTED:
                tokens.append(body[8:16])
            elif op == c.REPLY_DROPPED:
                ended += 1
            elif op != c.REPLY_RELEASED:
                sys.exit(f"a reader was not granted the key: {op} {body!r}")
        for first in range(0, READERS if turn % 2 else 0, BATCH):
            attacker.send(release(token, key) for token in tokens[first : first + BATCH])
            if {attacker.expect_frame()[0] for _ in range(BATCH)} != {c.REPLY_RELEASED}:
                sys.exit("a reader's ticket was not released")


def inspect_flood(victim: Victim) -> None:
    """Ask 200,000 times who holds a key that has more readers than a reply can list."""
    attacker = Connection(victim.address, 666)
    attacker.send(acquire_shared(1 + number, b"k", 600_000) for number in range(20))
    attacker.flood(inspect(b"k") for _ in range(200_000))


def wait_for_long_keys(victim: Victim) -> None:
    """Queue requests for 16 long keys, and go on for a while after the server refuses them.

    A node logs refused requests too, so it must take snapshots of the full table.
    """
    attacker = Connection(victim.address, 666)
    attacker.send_batch(gates())
    _send_until_refused(attacker, long_set, _REFUSED_SETS)


def inspect_and_never_read(victim: Victim) -> None:
    """Ask for megabytes of `inspect` replies on each of many connections, and read none."""
    holder = Connection(victim.address, 667)
    holder.send_batch(acquire_shared(1 + number, b"k", 600_000) for number in range(16))
    _stall(victim, holder)


def fill_everything(victim: Victim) -> None:
    """Reach the limits on held keys, waiters and buffers at the same time."""
    attacker = Connection(victim.address, 666)
    attacker.send_batch([*gates(), *(acquire_shared(200 + n, b"k", 600_000) for n in range(16))])
    _send_until_refused(attacker, long_reader, 1)
    _send_until_refused(attacker, long_set, _REFUSED_SETS)
    _stall(victim, attacker)


def hold_by_waiting(victim: Victim) -> None:
    """Exceed the limit on held keys with waiters, which are granted their keys even at the limit.

    Each release of a key lets a set of 16 take its place. Fill the other limits too.
    """
    attacker = Connection(victim.address, 666)
    attacker.send_batch(acquire_shared(200 + n, b"k", 600_000) for n in range(16))
    sets = _grow(attacker)
    _send_until_refused(
        attacker, lambda n: acquire(1 << 41 | n, *sets[n % len(sets)], lease_ms=1_000), 1
    )
    _stall(victim, attacker)


def _grow(attacker: Connection) -> list[list[bytes]]:
    """Fill the table, then swap its keys for sets until that is refused. Return the sets' keys."""
    numbers, sets = count(), list[list[bytes]]()
    for first in count(0, BATCH):
        replies = attacker.send_batch(map(long_reader, range(first, first + BATCH)))
        if replies[c.REPLY_OVERLOADED]:
            break
    while True:
        # Queuing all waiters before the first release gets the most past the limit.
        waiting, is_refused = list[int](), False
        while not is_refused:
            batch = list(islice(numbers, BATCH))
            if batch[-1] >= first:
                sys.exit("the server let every held key grow into a set")
            replies = attacker.send_batch(
                acquire(1 << 40 | n, *_set_behind(n), lease_ms=_EXTRA_KEYS_MS) for n in batch
            )
            waiting += batch[: BATCH - replies[c.REPLY_OVERLOADED]]
            is_refused = c.REPLY_OVERLOADED in replies
        if not waiting:
            return sets
        for at in range(0, len(waiting), BATCH):
            attacker.send_batch(
                frame(c.OP_CANCEL, pack(">QQ", 1, 1_000 + n) + _set_behind(n)[-1])
                for n in waiting[at : at + BATCH]
            )
        sets += map(_set_behind, waiting)


def _set_behind(number: int) -> list[bytes]:
    """Return 15 new keys, followed by the key of `long_reader(number)`."""
    return [long_key(100 + number, place) for place in (*range(c.SET_KEYS_MAX - 1), 99)]


def _send_until_refused(
    attacker: Connection, encode: Callable[[int], bytes], refusals: int
) -> None:
    for first in count(0, BATCH):
        replies = attacker.send_batch(map(encode, range(first, first + BATCH)))
        if (refusals := refusals - replies[c.REPLY_OVERLOADED]) <= 0:
            return


def _stall(victim: Victim, holder: Connection) -> None:
    """Let a crowd inspect the key `k` without reading, until the server has closed half of it."""
    _allow_files(NON_READERS)
    requests, crowd, closed = inspect(b"k") * _INSPECTS, list[Connection](), select.poll()
    for number in range(NON_READERS):
        crowd.append(Connection(victim.address, 100_000 + number))
        closed.register(crowd[-1].socket, select.POLLRDHUP)
        # Replies are longest while the holder is connected, because they show its label.
        for connection in (holder, *crowd[number % 50 :: 50]):
            connection.send([PING])
    for connection in crowd:
        with suppress(ConnectionError):
            connection.socket.sendall(requests)
    while len(closed.poll(0)) < NON_READERS // 2:
        # The holder reads nothing either, so the server may close it too.
        with suppress(ConnectionError):
            holder.send([PING])
        time.sleep(0.1)


def _allow_files(connections: int) -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (connections + 256, most))


def _hold_all(attacker: Connection) -> list[bytes]:
    """Acquire `LEASES` keys, and return their tokens."""
    tokens = []
    for first in range(0, LEASES, BATCH):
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
MEMORY_ATTACKS: dict[str, Callable[[Victim], None]] = {
    attack.__name__: attack
    for attack in (wait_for_long_keys, inspect_and_never_read, fill_everything, hold_by_waiting)
}
"""The attacks that go on until they are refused. Without `--max-memory`, they take gigabytes."""
