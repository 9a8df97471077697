"""Feeds one log to one or both lock tables, with time passed in, and compares their reports."""

from itertools import count, product
from struct import pack

from ticketing_server.cluster.entries import encode_noop
from ticketing_server.cluster.replica import Replica
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits
from ticketing_server.raft.messages import BATCH, NOOP, Entry
from ticketing_server.table import batches
from ticketing_server.table.link import TableLink
from ticketing_server.table.reports import Event

from tests.compiled_table.table_traffic import FOREVER, frame, set_of

SECOND = 10**9
MINUTE_S, HOUR_S, DAY_S = 60, 3_600, 86_400
STEP_S = 10
LEASE_S = 30
READER = c.HOLDER_LIMIT_SHARED


class World:
    """Replicas that get the same log, and must report the same after each entry."""

    def __init__(self, table_types) -> None:
        self.table_types = table_types
        self.replicas = [Replica(it) for it in table_types]
        self.expect_long_holds(*Limits().long_held_keys)
        self.now_s = 0
        self.log: list[Entry] = []
        self.reports: list[tuple[float, dict]] = []
        self.events: list[Event] = []
        self._slow_hold_ms = 0
        self.renewed: dict[int, bytes] = {}
        self._ids = count(1)
        self._term = 0
        self.elect()

    def expect_long_holds(self, *patterns: str) -> None:
        for replica in self.replicas:
            replica.table.expect_long_holds(patterns)

    def report_slow_holds(self, over_ms: int) -> None:
        self._slow_hold_ms = over_ms
        for replica in self.replicas:
            replica.table.report_slow_holds(over_ms)

    def ask(self, question):
        first, *others = [question(replica.table) for replica in self.replicas]
        assert all(other == first for other in others)
        return first

    @property
    def stuck(self) -> dict[int, bytes]:
        return dict(self.ask(lambda table: list(table.stuck().items())))

    def _append(self, kind: int, payload: bytes) -> None:
        entry = Entry(len(self.log) + 1, self._term, kind, round(self.now_s * SECOND), payload)
        self.log.append(entry)
        for replica in self.replicas:
            replica.apply(entry)
        self._collect_reports()

    def tick(self) -> None:
        """Do what the leader does once a minute."""
        self.ask(lambda table: table.end_minute(round(self.now_s * SECOND)))
        self._collect_reports()

    def _collect_reports(self) -> None:
        events = self.ask(lambda table: table.take_events())
        self.events += events
        self.reports += [(self.now_s, fields) for name, fields in events if name == "key_stuck"]

    def elect(self) -> None:
        self._term += 1
        self._link = TableLink(self._term, 1, b"a client")
        self._append(NOOP, encode_noop(Limits(), c.FAILOVER_GRACE_MS, 0))
        self._append(BATCH, batches.encode([batches.connect(self._link)]))

    def restart(self) -> None:
        """Replay the log into new tables, and begin a term."""
        self.replicas = [Replica(it) for it in self.table_types]
        self.expect_long_holds(*Limits().long_held_keys)
        self.report_slow_holds(self._slow_hold_ms)
        for entry, replica in product(self.log, self.replicas):
            replica.apply(entry)
            replica.table.forget_events()
        self.elect()

    def send(self, *frames: bytes) -> None:
        runs = [batches.frames(self._link, b"".join(frames), [])] if frames else []
        self._append(BATCH, batches.encode(runs))

    def request(self, *keys: bytes, wait_s=0, lease_s=LEASE_S, limit=1) -> bytes:
        """Return an acquire request. With a `wait_s` of None, it waits for ever."""
        times = pack(">II", FOREVER if wait_s is None else round(wait_s * 1_000), lease_s * 1_000)
        if limit > 1:
            return frame(c.OP_ACQUIRE_LIMITED, next(self._ids), times, pack(">H", limit) + keys[0])
        if len(keys) > 1:
            return frame(c.OP_ACQUIRE_SET, next(self._ids), times, set_of(list(keys)))
        return frame(c.OP_ACQUIRE, next(self._ids), times, keys[0])

    def acquire(self, *keys: bytes, **options) -> None:
        self.send(self.request(*keys, **options))

    def hold(self, *keys: bytes, renews=True, **options) -> int:
        token = self.ask(lambda table: table.next_token)
        self.acquire(*keys, **options)
        assert self.ask(lambda table: table.ticket(keys[0], token))
        if renews:
            self.renewed[token] = keys[0]
        return token

    def extend(self, key: bytes, token: int) -> None:
        tail = pack(">I", LEASE_S * 1_000) + key
        self.send(frame(c.OP_EXTEND, next(self._ids), token.to_bytes(8), tail))

    def release(self, key: bytes, token: int) -> None:
        self.renewed.pop(token, None)
        self.send(frame(c.OP_RELEASE, next(self._ids), token.to_bytes(8), key))

    def run(self, seconds: int, action=None, every_s=STEP_S) -> None:
        """Let time pass, in which the holders renew and `action` is repeated."""
        for passed_s in range(0, seconds, STEP_S):
            if action and passed_s % every_s == 0:
                action()
            self.now_s += STEP_S
            self.send()
            for token, key in self.renewed.items():
                self.extend(key, token)

    def retry(self, seconds: int, *keys: bytes, every_s=STEP_S, **options) -> None:
        """Let time pass, in which waiters keep giving up after one step."""
        self.run(seconds, lambda: self.acquire(*keys, wait_s=STEP_S, **options), every_s)

    def reported(self) -> list[tuple[float, int]]:
        return [(at_s, fields["token"]) for at_s, fields in self.reports]
