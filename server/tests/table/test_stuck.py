"""Tests which tickets count as stuck, with time passed in.

Each test runs on the Python table alone, and on both tables in lockstep.
"""

import re
from itertools import count, product
from struct import pack

import pytest
from ticketing_server.cluster.entries import encode_noop
from ticketing_server.cluster.replica import Replica
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits
from ticketing_server.raft.messages import BATCH, NOOP, Entry
from ticketing_server.table import batches
from ticketing_server.table.compiled import CompiledTable
from ticketing_server.table.link import Link
from ticketing_server.table.python.stuck import STANDBYS_MAX, SUSPECTS_MAX
from ticketing_server.table.python.table import PythonTable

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
        self.renewed: dict[int, bytes] = {}
        self._ids = count(1)
        self._term = 0
        self.elect()

    def expect_long_holds(self, *patterns: str) -> None:
        for replica in self.replicas:
            replica.table.expect_long_holds(patterns)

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
        events = self.ask(lambda table: table.take_events())
        self.reports += [(self.now_s, fields) for name, fields in events if name == "key_stuck"]

    def elect(self) -> None:
        self._term += 1
        self._link = Link(self._term, 1, b"a client")
        self._append(NOOP, encode_noop(Limits(), c.FAILOVER_GRACE_MS, 0))
        self._append(BATCH, batches.encode([batches.connect(self._link)]))

    def restart(self) -> None:
        """Replay the log into new tables, and begin a term."""
        self.replicas = [Replica(it) for it in self.table_types]
        self.expect_long_holds(*Limits().long_held_keys)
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


@pytest.fixture(params=["python", "lockstep"])
def world(request: pytest.FixtureRequest) -> World:
    if request.param == "python":
        return World([PythonTable])
    pytest.importorskip("ticketing_engine", reason="ticketing-engine isn't installed")
    return World([PythonTable, CompiledTable])


# What must fire


def test_a_hung_holder_is_reported_once_a_minute_until_it_ends(world: World) -> None:
    token = world.hold(b"k")
    world.retry(150, b"k")
    assert not world.stuck
    assert not world.ask(lambda table: table.ticket(b"k", token)).is_stuck
    world.retry(10, b"k")
    assert world.stuck == {token: b"k"}
    assert world.ask(lambda table: table.ticket(b"k", token)).is_stuck
    fields = {"keys": (b"k",), "token": token, "held_ns": 160 * SECOND, "waited_for": b"k"}
    assert world.reports == [(160, fields | {"client_id": int.from_bytes(b"a client")})]
    world.run(130)
    assert world.reported() == [(160, token), (220, token), (280, token)]
    world.release(b"k", token)
    world.hold(b"k")
    assert not world.stuck


def test_leaked_permits_blame_the_newest(world: World) -> None:
    *_, newest = [world.hold(b"k", limit=40) for _ in range(40)]
    world.retry(160, b"k", limit=40)
    assert world.stuck == {newest: b"k"}


def test_a_hung_reader_is_blamed_by_writers(world: World) -> None:
    oldest, _ = [world.hold(b"k", limit=READER) for _ in range(2)]
    world.retry(160, b"k")
    assert world.stuck == {oldest: b"k"}


def test_a_set_blames_each_hung_ticket_once(world: World) -> None:
    first, second = world.hold(b"z"), world.hold(b"a", b"b", b"c")
    world.retry(160, b"b", b"c", b"free", b"z")
    assert list(world.stuck.items()) == [(first, b"z"), (second, b"b")]
    assert world.reported() == [(160, first), (160, second)]


@pytest.mark.parametrize("fault", [World.elect, World.restart])
def test_a_new_leader_or_a_restart_causes_no_delay_and_no_gap(world: World, fault) -> None:
    token = world.hold(b"k")
    world.retry(80, b"k")
    fault(world)
    world.retry(80, b"k")
    assert world.reported() == [(160, token)]
    fault(world)
    assert world.stuck == {token: b"k"}


def test_one_waiter_a_minute_is_enough(world: World) -> None:
    token = world.hold(b"k")
    world.retry(200, b"k", every_s=MINUTE_S)
    assert world.reported() == [(190, token)]


def test_a_hung_hourly_job_is_stuck_at_the_renewal_after_its_first_refused_tick(
    world: World,
) -> None:
    token = world.hold(b"k")
    world.run(HOUR_S)
    world.acquire(b"k")
    assert not world.stuck
    world.run(STEP_S)
    assert world.reported() == [(HOUR_S + STEP_S, token)]


def test_a_try_counts_from_an_age_of_55_minutes(world: World) -> None:
    token = world.hold(b"k")
    world.run(56 * MINUTE_S, lambda: world.acquire(b"k"))
    assert world.reported() == [(55 * MINUTE_S + STEP_S, token)]


@pytest.mark.parametrize("key", [b"leaderboard/7", b"leader/7", b"LEADER"])
def test_only_the_end_of_a_key_makes_it_a_leaders(world: World, key: bytes) -> None:
    token = world.hold(key)
    world.retry(160, key)
    assert world.stuck == {token: key}


# What must stay silent


@pytest.mark.parametrize("key", [b"leader", b"invoices/leader", b"shop/beat-leader"])
@pytest.mark.parametrize("wait_s", [0, 300, None])
def test_an_election_is_silent(world: World, key: bytes, wait_s: int | None) -> None:
    world.hold(key)
    world.run(70 * MINUTE_S, lambda: world.acquire(key, wait_s=wait_s), every_s=300)
    assert (world.stuck, world.reports) == ({}, [])
    assert world.ask(lambda table: table.oldest_arrived_ns()) is None


@pytest.mark.parametrize("wait_s", [0, 5])
def test_a_cooldown_or_a_shedlock_job_is_silent(world: World, wait_s: int) -> None:
    token = world.hold(b"k", lease_s=DAY_S, renews=False)
    for world.now_s in range(HOUR_S, DAY_S, HOUR_S):
        world.acquire(b"k", wait_s=wait_s)
        # This leaves the lease as it is, so it is no renewal.
        world.extend(b"k", token)
    assert (world.stuck, world.reports) == ({}, [])


def test_a_hot_key_with_thousands_of_timeouts_is_silent(world: World) -> None:
    for _ in range(30):
        token = world.hold(b"k")
        world.send(*(world.request(b"k", wait_s=STEP_S) for _ in range(80)))
        world.run(2 * STEP_S)
        world.release(b"k", token)
    assert world.ask(lambda table: table.counts().results["acquire", "timed_out"]) == 2_400
    assert (world.stuck, world.reports) == ({}, [])


def test_a_busy_semaphore_with_one_old_holder_is_silent(world: World) -> None:
    world.hold(b"k", limit=2)
    for _ in range(10):
        token = world.hold(b"k", limit=2)
        world.retry(30, b"k", limit=2)
        world.release(b"k", token)
    assert (world.stuck, world.reports) == ({}, [])


def test_a_job_of_five_minutes_with_one_waiter_that_gives_up_is_silent(world: World) -> None:
    world.hold(b"k")
    world.acquire(b"k", wait_s=200)
    world.run(5 * MINUTE_S)
    assert (world.stuck, world.reports) == ({}, [])


# Long-held keys and limits


def test_listing_a_key_clears_its_ticket(world: World) -> None:
    _, other = world.hold(b"a"), world.hold(b"b")
    world.retry(160, b"a", b"b")
    world.expect_long_holds("a")
    world.retry(160, b"a", b"b")
    assert world.stuck == {other: b"b"}


def test_the_oldest_waiter_is_found_behind_standbys(world: World) -> None:
    world.hold(b"leader")
    world.send(*(world.request(b"leader", wait_s=None) for _ in range(STANDBYS_MAX - 1)))
    world.now_s = 1
    world.acquire(b"k", b"leader", wait_s=None)
    assert world.ask(lambda table: table.oldest_arrived_ns()) == SECOND


def test_patterns_match_like_a_regular_expression(world: World) -> None:
    def words(letters: str, most: int) -> list[str]:
        return ["".join(it) for n in range(1, most + 1) for it in product(letters, repeat=n)]

    for key in [*words("ab", 4), "a\nb", "é", "a.b", "*"]:
        token = world.hold(key.encode())
        world.acquire(key.encode(), wait_s=None)
        for pattern in [*words("ab*", 5), "*é", "a?b", "[ab]", "a.b"]:
            world.expect_long_holds("other", pattern)
            matches = re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), key, re.DOTALL)
            is_standby = world.ask(lambda table: table.oldest_arrived_ns()) is None
            assert is_standby == bool(matches), (pattern, key)
        world.release(key.encode(), token)
        world.release(key.encode(), token + 1)


def test_a_pattern_with_many_stars_needs_no_backtracking(world: World) -> None:
    world.expect_long_holds("*a" * 60 + "*b*")
    token = world.hold(b"a" * c.KEY_BYTES_MAX)
    world.retry(160, b"a" * c.KEY_BYTES_MAX)
    assert list(world.stuck) == [token]


def test_many_cooldowns_use_bounded_memory_and_hide_no_hung_holder(world: World) -> None:
    keys = [b"%d" % number for number in range(SUSPECTS_MAX + 10)]
    world.send(*(world.request(key, lease_s=DAY_S) for key in keys))
    world.now_s = HOUR_S
    world.send(*map(world.request, keys))
    assert len(world.replicas[0].table._suspects) == SUSPECTS_MAX
    token = world.hold(b"k")
    world.retry(160, b"k")
    assert world.stuck == {token: b"k"}


def test_an_image_has_nothing_of_it(world: World) -> None:
    world.hold(b"k")
    world.retry(160, b"k")
    for replica, table_type in zip(world.replicas, world.table_types, strict=True):
        loaded = Replica.load(replica.dump(), table_type)
        assert (bool(replica.table.stuck()), loaded.table.stuck()) == (True, {})
        assert loaded.dump() == world.replicas[0].dump()
