"""Generates log entries for comparing two replicas.

The entries resemble real traffic, but contain more faults.
"""

from random import Random
from struct import pack

from ticketing_server.cluster import entries
from ticketing_server.protocol import wire
from ticketing_server.protocol.commands import RELEASE_KEYS
from ticketing_server.protocol.limits import Limits
from ticketing_server.protocol.wire import Command
from ticketing_server.raft.messages import BATCH, NOOP, Entry
from ticketing_server.table import batches
from ticketing_server.table.link import TableLink

MS = 1_000_000
FOREVER = 0xFFFFFFFF
CLIENTS = [b"client%2d" % number for number in range(8)]
OLDER_CLIENT = CLIENTS[-1]
"""The version 3 client, whose waiters are removed when its connection closes."""
KEYS = [b"a", b"ab", b"c", b"d", b"s" * 38, b"t" * 39, b"x" * 128]
LIMITS = (2, 2, 3, 40, 0xFFFE, 0xFFFF, 0xFFFF, 0xFFFF)
LABELS = (b"", b"host;go/1", "請求".encode(), b"l" * 64)
PREFIXES = (*[b""] * 12, b"a", b"a", b"0", b"x" * 128, b"% \xff" * 30)
READERS = (15, 17, 40, 40, 300)
"""The sizes of groups of readers, around the limits on the grants in a step and in a turn."""
MANY_KEYS = [b"%03d" % number for number in range(400)]
"""A large set of keys, so that the table needs several batches to expire their leases."""
WAITS_MS = (0, FOREVER, FOREVER, FOREVER, 40, 100, 3_000)
LEASES_MS = (1_000, 1_000, 1, 40, 100, 5_000, 5_001)
STEPS_NS = (0, 1, MS, MS, 29 * MS, 70 * MS, 400 * MS, 4_000 * MS, 60_000 * MS)
ODD_LEASES_MS = (0, FOREVER)
CROWD = (20, 31, 32, 33, 60)
"""The numbers of waiters to use when testing disconnections.

The table can detach at most 32 waiters at once, so these include values below, at and above that
limit.
"""


def frame(op: int, request_id: int, operand: bytes, tail: bytes) -> bytes:
    """Return a version 4 frame."""
    return pack(">BHQ", op, 16 + len(tail), request_id) + operand + tail


def set_of(keys: list[bytes]) -> bytes:
    """Return the wire encoding of a set of keys."""
    return bytes((len(keys),)) + b"".join(bytes((len(key),)) + key for key in keys)


class Traffic:
    """Generates log entries in the order in which replicas apply them."""

    def __init__(self, seed: int, keys: list[bytes]) -> None:
        """Create a generator for these keys. Each seed produces a different log.

        Odd seeds begin at table version 1, and usually rise later.
        """
        self.version = 2 - seed % 2
        self.keys = keys
        self.random = Random(seed)
        self.index = self.term = self.number = 0
        self.stamp = self.random.choice((0, 1 << 40))
        self.links: dict[bytes, TableLink] = {}
        self.requests: list[tuple[bytes, int, list[bytes]]] = []
        self.tickets: list[tuple[bytes, bytes]] = []
        """The known tickets, as (token, key) pairs."""

    def next_entry(self) -> Entry:
        """Return the next log entry."""
        draw = self.random
        self.index += 1
        self.stamp += draw.choice(STEPS_NS)
        if self.term == 0 or draw.random() < 0.01:
            return self._noop()
        payload = b"".join(self._run() for _ in range(draw.choice((0, 1, 1, 2, 5, 20))))
        if draw.random() < 0.01 and payload:
            payload = self._damaged(payload)
        return Entry(self.index, self.term, BATCH, self.stamp, payload)

    def all_keys(self) -> Entry:
        """Return a log entry in which a new client acquires all free keys.

        The leases expire before the next entry.
        """
        self.index += 1
        self.number += 1
        link = TableLink(self.term, self.number, b"collects", leaves=False)
        operand = pack(">II", 0, 100)
        body = b"".join(frame(wire.ACQUIRE, self._new_id(), operand, key) for key in self.keys)
        run = pack(">QBI", link.number, batches.FRAMES, len(body)) + body
        payload = batches.encode([batches.connect(link)]) + run
        entry = Entry(self.index, self.term, BATCH, self.stamp, payload)
        self.stamp += 100 * MS
        return entry

    def answered(self, replies: list[tuple[int, bytes]]) -> None:
        """Record the granted tokens, so that later requests can use them."""
        for _, data in replies:
            at = 0
            while at < len(data):
                if data[at] == ord("A"):
                    request_id = int.from_bytes(data[at + 3 : at + 11], "big")
                    keys = next(
                        (keys for _, known, keys in self.requests if known == request_id), self.keys
                    )
                    self.tickets.append((data[at + 11 : at + 19], keys[0]))
                at += 3 + (data[at + 1] << 8 | data[at + 2])
        del self.tickets[:-12]

    def _noop(self) -> Entry:
        draw = self.random
        if self.term and draw.random() < 0.5:
            self.version = 2
        self.term += 1
        self.links.clear()
        limits = Limits(
            waiters_per_key=draw.choice((100, 400, 3)),
            waiters=draw.choice((200, 600, 5)),
            held_keys=draw.choice((1_000, 1_000, 2)),
            max_lease_ms=draw.choice((5_000, 5_000, 100)),
            reattach_grace_ms=draw.choice((50, 0, 500, 40_000)),
        )
        floor = draw.choice((0, 1 << 40, (1 << 40) + self.index, 1 << 63))
        payload = entries.encode_noop(limits, draw.choice((0, 100, 5_000)), floor, self.version)
        return Entry(self.index, self.term, NOOP, self.stamp, payload)

    def _damaged(self, payload: bytes) -> bytes:
        """Return a corrupted copy of the payload. Both tables reject most such payloads."""
        draw = self.random
        place = draw.randrange(len(payload))
        if draw.random() < 0.5:
            return payload[:place]
        return payload[:place] + draw.randbytes(1) + payload[place + 1 :]

    def _run(self) -> bytes:
        draw = self.random
        client = draw.choice(CLIENTS)
        link = self.links.get(client)
        if link is None or draw.random() < 0.02:
            self.number += 1
            link = TableLink(self.term, self.number, client, leaves=client == OLDER_CLIENT)
            if self._may_share():
                link.label, link.prefix = draw.choice(LABELS), draw.choice(PREFIXES)
            self.links[client] = link
            return batches.encode([batches.connect(link)])
        if draw.random() < 0.05:
            del self.links[client]
            crowd = self._crowd(link) if draw.random() < 0.3 else b""
            return crowd + batches.encode([batches.detach(link)])
        if draw.random() < 0.03:
            return batches.encode([batches.force_release(*self._ticket())])
        if link.leaves:
            return self._older(link)
        if draw.random() < 0.02 and self._may_share():
            return self._readers(link)
        return self._frames(link, draw.choice((1, 1, 2, 6)))

    def _may_share(self) -> bool:
        """Whether to use the features of version 2. At version 1, that makes the entry invalid."""
        return self.version > 1 or self.random.random() < 0.002

    def _readers(self, link: TableLink) -> bytes:
        """Return a writer with a short lease and a group of readers, for one to three keys."""
        draw, body = self.random, b""
        for key in draw.sample(self.keys[:3], draw.choice((1, 1, 3))):
            body += frame(wire.ACQUIRE, self._new_id(), pack(">II", FOREVER, 1), key)
            operand = pack(">II", FOREVER, draw.choice((40, 100)))
            for _ in range(draw.choice(READERS)):
                request_id = self._new_id()
                body += frame(wire.ACQUIRE_LIMITED, request_id, operand, b"\xff\xff" + key)
            self.requests.append((link.client, request_id, [key]))
        return pack(">QBI", link.number, batches.FRAMES, len(body)) + body

    def _frames(self, link: TableLink, count: int) -> bytes:
        body = b"".join(self._request(link.client) for _ in range(count))
        return pack(">QBI", link.number, batches.FRAMES, len(body)) + body

    def _crowd(self, link: TableLink) -> bytes:
        """Return a burst of acquire requests. The burst size is picked at random from `CROWD`."""
        operand = pack(">II", FOREVER, 1_000)
        body = b"".join(
            frame(wire.ACQUIRE, self._new_id(), operand, self.random.choice(self.keys[:2]))
            for _ in range(self.random.choice(CROWD))
        )
        return pack(">QBI", link.number, batches.FRAMES, len(body)) + body

    def _new_id(self) -> int:
        return self.random.getrandbits(40)

    def _ticket(self) -> tuple[bytes, bytes]:
        """Return a known token and a key. They usually belong to the same ticket."""
        if not self.tickets:
            return bytes(8), self.keys[0]
        token, key = self.random.choice(self.tickets)
        return token, key if self.random.random() < 0.9 else self.random.choice(self.keys)

    def _keys(self) -> list[bytes]:
        return sorted(self.random.sample(self.keys, self.random.choice((2, 2, 3))))

    def _lease_ms(self) -> int:
        odd = self.random.random() < 0.002
        return self.random.choice(ODD_LEASES_MS if odd else LEASES_MS)

    def _request(self, client: bytes) -> bytes:
        draw = self.random
        kind = draw.random()
        request_id, key = self._new_id(), draw.choice(self.keys)
        if kind < 0.45:
            keys = [key] if draw.random() < 0.7 else self._keys()
            if draw.random() < 0.2 and self.requests:
                # Resend an earlier request, sometimes from another client or with different keys.
                client, request_id, again = draw.choice(self.requests)
                keys = again if draw.random() < 0.9 else keys
            self.requests.append((client, request_id, keys))
            del self.requests[:-20]
            operand = pack(">II", draw.choice(WAITS_MS), self._lease_ms())
            if len(keys) == 1 and draw.random() < 0.5 and self._may_share():
                tail = pack(">H", draw.choice(LIMITS)) + keys[0]
                return frame(wire.ACQUIRE_LIMITED, request_id, operand, tail)
            if len(keys) == 1:
                return frame(wire.ACQUIRE, request_id, operand, keys[0])
            return frame(wire.ACQUIRE_SET, request_id, operand, set_of(keys))
        if kind < 0.75:
            return frame(wire.RELEASE, request_id, *self._ticket())
        if kind < 0.85:
            token, key = self._ticket()
            return frame(wire.EXTEND, request_id, token, pack(">I", self._lease_ms()) + key)
        if kind < 0.93 and self.requests:
            _, acquire_id, keys = draw.choice(self.requests)
            return frame(wire.CANCEL, request_id, acquire_id.to_bytes(8, "big"), keys[0])
        if kind < 0.98 and self._may_share():
            return pack(">BHQ", wire.INSPECT, 8 + len(key), request_id) + key
        return b"P\0\x08" + request_id.to_bytes(8, "big")

    def _older(self, link: TableLink) -> bytes:
        draw = self.random
        request_id = self._new_id().to_bytes(8, "big")
        keys = tuple(self._keys()[: draw.choice((1, 2, 3))])
        token, key = self._ticket()
        named = (key,) if draw.random() < 0.5 else keys
        operand = pack(">II", draw.choice(WAITS_MS[:-1]), self._lease_ms())
        self.requests.append((link.client, int.from_bytes(request_id, "big"), list(keys)))
        command: Command = draw.choice(
            (
                (wire.ACQUIRE, request_id, operand, keys[0]),
                (wire.ACQUIRE_SET, request_id, operand, keys),
                (RELEASE_KEYS, request_id, token, named),
            )
        )
        return batches.encode([batches.commands_of_version_3(link, [command])])
