"""Tests the queries that list the lock table's contents one page at a time.

Each page is built incrementally. It must match a page built in a single step, and must still be
correct if the table changes between steps.
"""

import random
from collections.abc import Callable
from struct import pack
from unittest.mock import Mock

import pytest
from ticketing_server.dispatcher import queries
from ticketing_server.dispatcher.interface import KeyPage, Page, TicketInfo, WaiterInfo
from ticketing_server.dispatcher.memory import MemoryDispatcher
from ticketing_server.dispatcher.ticket_scan import TicketScan
from ticketing_server.protocol.commands import CONNECT_COMMAND, DISCONNECT_COMMAND, FORCE_RELEASE
from ticketing_server.protocol.limits import Limits
from ticketing_server.protocol.wire import ACQUIRE, ACQUIRE_SET, CANCEL
from ticketing_server.table.link import TableLink

FOREVER = 0xFFFFFFFF
LEASE_MS = 80_000_000


class Table:
    """A dispatcher whose lock table is driven directly, bypassing client sessions."""

    def __init__(self) -> None:
        self.dispatcher = MemoryDispatcher(1 << 40)
        self.dispatcher.configure(Limits(), (), 0)
        self.link = TableLink(0, 1, b"\1" * 8)
        self._requests = 0
        self.apply(CONNECT_COMMAND)

    def apply(self, *commands: tuple[int, bytes, bytes, object]) -> None:
        self.dispatcher.table.apply(1, [(self.link, commands)])  # type: ignore[list-item]
        self.link.out.clear()

    def acquire(self, *keys: str) -> bytes:
        """Send an acquire request for these keys and return the request id."""
        self._requests += 1
        request = self._requests.to_bytes(8, "big")
        names = tuple(sorted(key.encode() for key in keys))
        operand = pack(">II", FOREVER, LEASE_MS)
        if len(names) == 1:
            self.apply((ACQUIRE, request, operand, names[0]))
        else:
            self.apply((ACQUIRE_SET, request, operand, names))
        return request

    def end(self, info: TicketInfo) -> None:
        self.apply((FORCE_RELEASE, b"", info.token.to_bytes(8, "big"), info.keys[0]))

    def tickets(self) -> list[TicketInfo]:
        return sorted(self.dispatcher.overview(1_000)[0])

    def waiters(self) -> list[WaiterInfo]:
        return self.dispatcher.overview(1_000)[1]

    def at_once(self, what: str, after: int = 0) -> list[TicketInfo | WaiterInfo]:
        infos = self.tickets() if what == "tickets" else self.waiters()
        return [info for info in infos if number_of(info) > after]


@pytest.fixture(autouse=True)
def _small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queries, "LOOKS_PER_STEP", 7)
    monkeypatch.setattr(queries, "INFOS_PER_STEP", 3)


def page_of(
    table: Table,
    what: str,
    after: int = 0,
    limit: int = 1_000,
    key: bytes | None = None,
    between: Callable[[], None] = lambda: None,
    scan: TicketScan | None = None,
) -> tuple[Page, int]:
    """Return the page and the number of steps taken to build it."""
    walk = table.dispatcher.walk(what, after, limit, key, scan)  # type: ignore[arg-type]
    for steps, page in enumerate(walk, start=1):
        if page is not None:
            return page, steps
        between()
    raise AssertionError("no page")


@pytest.fixture
def table() -> Table:
    made = Table()
    for n in range(40):
        made.acquire(f"key-{n * 17 % 40}")
    made.acquire("set-a", "set-b")
    for n in range(30):
        made.acquire(f"key-{n % 5}")
    made.acquire("key-1", "set-b")
    return made


@pytest.mark.parametrize("what", ["tickets", "waiters"])
@pytest.mark.parametrize("limit", [1, 3, 10, 1_000])
def test_pages_built_in_steps_equal_pages_built_at_once(
    table: Table, what: str, limit: int
) -> None:
    after, found = 0, []
    while True:
        page, steps = page_of(table, what, after, limit)
        assert steps > 1 or what == "waiters"
        assert page.infos == table.at_once(what, after)[:limit]
        found += page.infos
        if page.after is None:
            break
        after = page.after
    assert found == table.at_once(what)


def test_a_key_is_looked_up(table: Table) -> None:
    for key in (b"key-1", b"set-a", b"set-b", b"nobody's"):
        for what in ("tickets", "waiters"):
            page, steps = page_of(table, what, key=key)
            expected = [info for info in table.at_once(what) if key in info.keys]
            assert page == Page(expected, None)
            assert what == "waiters" or steps == 1


def test_an_empty_table_has_one_empty_page() -> None:
    for what in ("tickets", "waiters"):
        assert page_of(Table(), what) == (Page([], None), 1)


@pytest.mark.parametrize("seed", range(30))
def test_a_listing_survives_changes_between_its_steps(seed: int) -> None:
    draw = random.Random(seed)
    table = Table()
    requests: list[bytes] = []

    def change() -> None:
        for _ in range(draw.randrange(4)):
            kind = draw.randrange(10)
            if kind < 4:
                keys = draw.sample(range(25), draw.choice((1, 1, 2)))
                requests.append(table.acquire(*(f"key-{n}" for n in keys)))
            elif kind < 7 and (held := table.tickets()):
                table.end(draw.choice(held))
            elif kind < 9 and requests:
                request = requests.pop(draw.randrange(len(requests)))
                table.apply((CANCEL, request, b"", b""))
            elif kind == 9 and draw.random() < 0.1:
                table.apply(DISCONNECT_COMMAND)
                table.link = TableLink(0, table.link.number + 1, b"\1" * 8)
                table.apply(CONNECT_COMMAND)

    for _ in range(60):
        change()
    for _ in range(20):
        for what, all_of in (("tickets", table.tickets), ("waiters", table.waiters)):
            limit = draw.choice((1, 5, 1_000))
            before = {number_of(info): info for info in all_of()}
            after = draw.choice([0, *before])
            page, _ = page_of(table, what, after, limit, between=change)
            there = {number_of(info): info for info in all_of()}
            shown = [number_of(info) for info in page.infos]
            assert shown == sorted(set(shown))
            assert all(number > after for number in shown)
            assert len(shown) <= limit
            stayed = [number for number in before if number > after and number in there]
            end = page.after if page.after is not None else max(stayed, default=0)
            assert set(shown) >= {number for number in stayed if number <= end}


def test_a_listing_of_many_pages_takes_few_scans_while_tickets_come_and_go(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    table = Table()
    for number in range(400):
        table.acquire(f"stays-{number}", f"too-{number}")
    lasting = [ticket.token for ticket in table.tickets()]
    scan_keys = Mock(wraps=table.dispatcher.table.scan_keys)

    def change() -> None:
        if row := table.dispatcher.key_row(b"comes"):
            table.end(row.ticket)
        table.acquire("comes")

    monkeypatch.setattr(table.dispatcher.table, "scan_keys", scan_keys)
    scan, after, listed = TicketScan(), 0, []
    while after is not None:
        page, _ = page_of(table, "tickets", after, 3, between=change, scan=scan)
        listed += [info.token for info in page.infos if info.keys != (b"comes",)]
        after = page.after
    assert listed == lasting
    assert scan_keys.call_count <= 10


def keys_of(
    table: Table,
    text: bytes = b"",
    after: tuple[int, bytes] | None = None,
    limit: int = 1_000,
    between: Callable[[], None] = lambda: None,
) -> KeyPage:
    """Return a page of keys, built in several steps."""
    for page in table.dispatcher.find_keys(text, after, limit):
        if page is not None:
            return page
        between()
    raise AssertionError("no page")


def queue_lengths(table: Table) -> dict[bytes, int]:
    """Count each active key's waiters without using the queries under test."""
    found = {key: 0 for ticket in table.tickets() for key in ticket.keys}
    for waiter in table.waiters():
        for key in waiter.keys:
            found[key] = found.get(key, 0) + 1
    return found


@pytest.mark.parametrize("limit", [1, 3, 1_000])
@pytest.mark.parametrize("text", [b"", b"key-1", b"-b", b"none"])
def test_keys_with_the_longest_queues_come_first(table: Table, text: bytes, limit: int) -> None:
    expected = [(-count, key) for key, count in sorted(queue_lengths(table).items()) if text in key]
    found: list[tuple[int, bytes]] = []
    after = None
    while True:
        page = keys_of(table, text, after, limit)
        assert (page.matching, page.passed) == (len(expected), len(found))
        found += [(-row.attached - row.detached, row.key) for row in page.rows]
        after = page.after
        if after is None:
            break
    assert found == sorted(expected)


def test_a_key_shows_its_holder_and_how_long_its_first_waiter_has_waited(table: Table) -> None:
    table.dispatcher.table.apply(5_000, [])
    table.dispatcher.now_ns = 9_001
    (row,) = keys_of(table, b"set-a").rows
    assert row == table.dispatcher.key_row(b"set-a")
    assert row.ticket is not None
    assert row.ticket.keys == (b"set-a", b"set-b")
    assert (row.attached, row.waited_ns) == (0, None)
    awaited = table.dispatcher.key_row(b"key-1")
    assert awaited is not None
    assert (awaited.attached, awaited.detached, awaited.waited_ns) == (7, 0, 9_000)
    assert table.dispatcher.key_row(b"nobody's") is None


@pytest.mark.parametrize("limit", [1, 3, 1_000])
def test_a_queue_is_listed_in_grant_order_even_while_some_are_away(limit: int) -> None:
    table = Table()
    other = TableLink(0, 2, b"\2" * 8)
    table.dispatcher.table.apply(1, [(other, (CONNECT_COMMAND,))])  # type: ignore[list-item]
    table.acquire("key")
    first = table.link
    for number in range(12):
        table.link = first if number % 3 else other
        table.acquire("key")
    expected = [w.joined for w in table.waiters() if w.keys == (b"key",)]
    assert len(expected) == 12
    for is_away in (False, True):
        if is_away:
            table.link = other
            table.apply(DISCONNECT_COMMAND)
        found: list[int] = []
        after: int | None = 0
        while after is not None:
            page, _ = page_of(table, "waiters", after, limit, b"key")
            found += [info.joined for info in page.infos if isinstance(info, WaiterInfo)]
            after = page.after
        assert found == expected
        row = table.dispatcher.key_row(b"key")
        assert row is not None
        assert row.detached == (4 if is_away else 0)


@pytest.mark.parametrize("seed", range(20))
def test_keys_that_stay_are_listed_whatever_changes_between_steps(seed: int) -> None:
    draw = random.Random(seed)
    table = Table()
    for number in range(40):
        table.acquire(f"stays-{number}")

    def change() -> None:
        table.acquire(f"comes-{draw.randrange(30)}")
        ending = [ticket for ticket in table.tickets() if ticket.keys[0][:5] == b"comes"]
        if ending and draw.random() < 0.5:
            table.end(draw.choice(ending))

    for _ in range(20):
        change()
    page = keys_of(table, between=change)
    shown = [row.key for row in page.rows]
    assert len(shown) == len(set(shown))
    assert {b"stays-%d" % number for number in range(40)} <= set(shown)


def number_of(info: TicketInfo | WaiterInfo) -> int:
    return info.token if isinstance(info, TicketInfo) else info.joined
