"""Tests `Deadlines` against a sorted list, and checks its CPU and memory use."""

from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from ticketing_server.table import deadlines as module
from ticketing_server.table.deadlines import NEVER, Deadlines

MS = 1_000_000


class Item:
    def __init__(self, order: int, due_ns: int) -> None:
        self.order = order
        self.due_ns = due_ns
        self.bucket: dict[int, Item] = {}


def make() -> Deadlines[int, Item]:
    return Deadlines(lambda item: item.due_ns)


STEP = st.one_of(
    st.tuples(st.just("add"), st.integers(0, 300 * MS)),
    st.tuples(st.just("add"), st.sampled_from((0, 1, 67 * MS, 100_000 * MS, 10**12))),
    st.tuples(st.just("remove"), st.integers(0, 50)),
    st.tuples(st.just("move"), st.integers(0, 200 * MS)),
    st.tuples(st.just("advance"), st.integers(0, 100 * MS)),
    st.tuples(st.just("wake"), st.just(0)),
    st.tuples(st.just("raise floor"), st.integers(0, 200 * MS)),
)


@pytest.mark.parametrize("bucket_items", [module.BUCKET_ITEMS, 1, 3])
@settings(max_examples=200)
@given(st.lists(STEP, max_size=60), st.sampled_from((100, 1, 2)))
def test_same_as_a_sorted_list(
    bucket_items: int, steps: list[tuple[str, int]], taken_per_turn: int
) -> None:
    """`Deadlines` behaves like a sorted list.

    This holds even if the buckets are small, or if only some of the expired items are removed at a
    time.
    """
    default, module.BUCKET_ITEMS = module.BUCKET_ITEMS, bucket_items
    try:
        run(steps, taken_per_turn)
    finally:
        module.BUCKET_ITEMS = default


def run(steps: list[tuple[str, int]], taken_per_turn: int) -> None:
    deadlines = make()
    pending: dict[int, Item] = {}
    now = 1 << 40
    deadlines.open(now)

    def put(item: Item, due_ns: int) -> None:
        item.due_ns = due_ns
        item.bucket = deadlines.bucket(due_ns)
        item.bucket[item.order] = item
        pending[item.order] = item

    for order, (what, value) in enumerate(steps):
        if what == "add":
            put(Item(order, 0), now + value)
        elif what in ("remove", "move") and pending:
            item = pending.pop(sorted(pending)[value % len(pending)])
            del item.bucket[item.order]
            if what == "move":
                put(item, now + value)
        elif what == "raise floor":
            deadlines.floor_ns = max(deadlines.floor_ns, now + value)
        elif what == "wake":
            now = max(now, deadlines.earliest_ns % NEVER)
        else:
            now += value
        floor = deadlines.floor_ns
        earliest = min((max(item.due_ns, floor) for item in pending.values()), default=NEVER)
        assert deadlines.earliest_ns <= earliest
        deadlines.open(now)
        times = sorted((item.due_ns, item.order) for item in pending.values())
        due = [time for time in times if max(time[0], floor) <= now]
        for due_ns, own in due[:taken_per_turn]:
            assert deadlines.first_due(now) == max(due_ns, floor)
            assert deadlines.take_first() is pending.pop(own)
        if len(due) <= taken_per_turn:
            assert deadlines.first_due(now) is None
        deadlines.look_ahead()
        earliest = min((max(item.due_ns, floor) for item in pending.values()), default=NEVER)
        assert deadlines.earliest_ns <= earliest
        if earliest - now < 60_000 * MS:
            assert earliest - (1 << 26) <= deadlines.earliest_ns
        if not pending:
            assert deadlines.earliest_ns == NEVER


def test_an_item_may_come_back_to_a_deadline_it_had() -> None:
    """An item can be rescheduled back to one of its previous deadlines.

    The heap then holds two identical entries for the item, but the item must expire only once.
    """
    deadlines = make()
    item = Item(1, 50 * MS)
    bucket = deadlines.bucket(item.due_ns)
    bucket[1] = item
    deadlines.open(10 * MS)
    assert deadlines.first_due(10 * MS) is None
    del bucket[1]
    for due_ns in (60 * MS, 50 * MS):
        item.due_ns = due_ns
        bucket = deadlines.bucket(due_ns)
        bucket[1] = item
        if due_ns == 60 * MS:
            del bucket[1]
    deadlines.open(50 * MS)
    assert deadlines.first_due(50 * MS) == 50 * MS
    assert deadlines.take_first() is item
    assert deadlines.first_due(60 * MS) is None


def test_memory_follows_what_is_pending() -> None:
    """Adding and removing many items with distinct deadlines doesn't leak memory."""
    deadlines = make()
    for number in range(200_000):
        item = Item(number, (number + 1) * 100 * MS)
        bucket = deadlines.bucket(item.due_ns)
        bucket[number] = item
        del bucket[number]
        deadlines.open(number)
    deadlines.look_ahead()
    assert deadlines.earliest_ns == NEVER
    assert len(deadlines.by_interval) == 0


@pytest.mark.parametrize("removed", [0, 99_000])
def test_no_step_is_long_however_much_is_due_at_once(removed: int) -> None:
    """Each step examines at most one bucket, no matter how many items expire at once.

    The test adds 100,000 items with the same deadline, in arbitrary order.
    """
    seen = 0

    def due_ns(item: Item) -> int:
        nonlocal seen
        seen += 1
        return item.due_ns

    deadlines: Deadlines[int, Item] = Deadlines(due_ns)
    most = 0

    def step[T](called: Callable[..., T], *arguments: int) -> T:
        nonlocal seen, most
        seen = 0
        result = called(*arguments)
        most = max(most, seen)
        return result

    items = [Item(number * 7919 % 100_003, 1000 * MS) for number in range(100_000)]
    for item in items:
        item.bucket = deadlines.bucket(item.due_ns)
        item.bucket[item.order] = item
        if deadlines.earliest_ns == 0:
            step(deadlines.open, 0)
            step(deadlines.look_ahead)
    step(deadlines.open, 990 * MS)
    assert step(deadlines.first_due, 990 * MS) is None
    for item in items[:removed]:
        del item.bucket[item.order]
    step(deadlines.open, 1000 * MS)
    for order in sorted(item.order for item in items[removed:]):
        assert step(deadlines.first_due, 1000 * MS) == 1000 * MS
        assert step(deadlines.take_first).order == order
    assert most <= module.BUCKET_ITEMS + 100
