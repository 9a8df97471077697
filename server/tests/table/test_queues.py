"""Tests the ordering of a key's queue, and the cost of long queues."""

from hypothesis import given
from hypothesis import strategies as st
from ticketing_server.table.link import TableLink
from ticketing_server.table.python import queues
from ticketing_server.table.python.queues import Line, Queue, Waiter

LINK = TableLink(0, 1, bytes(8))


def join(queue: Queue, joined: int) -> Waiter:
    waiter = Waiter(bytes(8), joined.to_bytes(8, "big"), (b"k",), joined)
    queue.detached += 1
    waiter.link = LINK
    queue.attach(waiter)
    return waiter


def detach(queue: Queue, waiter: Waiter) -> None:
    waiter.link = None
    queue.detach(waiter)


def attach(queue: Queue, waiter: Waiter) -> None:
    waiter.link = LINK
    queue.attach(waiter)


def test_first_is_the_oldest_attached() -> None:
    queue = Queue()
    assert queue.first() is None
    first, second, third = (join(queue, joined) for joined in (1, 2, 3))
    assert queue.first() is first
    detach(queue, first)
    detach(queue, third)
    assert queue.first() is second
    attach(queue, first)
    assert queue.first() is first
    detach(queue, first)
    detach(queue, second)
    assert queue.first() is None
    attach(queue, third)
    attach(queue, second)
    assert (queue.first(), queue.attached, queue.detached) == (second, 2, 1)


@given(
    st.lists(st.tuples(st.booleans(), st.integers(0, 99)), max_size=200),
    st.sampled_from((2, 5, 512)),
)
def test_same_as_a_sorted_list(steps: list[tuple[bool, int]], block_waiters: int) -> None:
    """A queue behaves like a sorted list as waiters join and leave, for any block size."""
    default, queues._BLOCK_WAITERS = queues._BLOCK_WAITERS, block_waiters
    try:
        queue = Queue()
        waiters: list[Waiter] = []
        for joins, pick in steps:
            if joins or not waiters:
                waiters.append(join(queue, len(waiters)))
                continue
            waiter = waiters[pick % len(waiters)]
            (detach if waiter.link else attach)(queue, waiter)
            attached = [waiter for waiter in waiters if waiter.link]
            assert [waiter for block in queue.line for waiter in block] == attached
            assert all(queue.line)
            assert queue.first() is (attached[0] if attached else None)
            assert (queue.attached, queue.detached) == (
                len(attached),
                len(waiters) - len(attached),
            )
    finally:
        queues._BLOCK_WAITERS = default


def test_no_block_gets_long() -> None:
    """A queue's internal blocks stay short, so reattaching a waiter is always cheap."""
    queue = Queue()
    waiters = [join(queue, joined) for joined in range(5_000)]
    for waiter in waiters[1:]:
        detach(queue, waiter)
    for waiter in reversed(waiters[1:]):
        attach(queue, waiter)
    assert max(map(len, queue.line)) <= queues._BLOCK_WAITERS
    assert len(queue.line) <= 2 * len(waiters) // queues._BLOCK_WAITERS + 1


def test_the_line_is_walked_in_the_order_of_joining_whatever_leaves() -> None:
    line = Line()
    assert list(line) == []
    waiters = [Waiter(bytes(8), bytes(8), (b"k",), joined) for joined in range(1, 6)]
    for waiter in waiters:
        line.add(waiter)
    assert list(line) == waiters
    for place in (0, -1, 1):
        left = waiters.pop(place)
        line.remove(left)
        assert list(line) == waiters
        assert not hasattr(left, "after")
    assert line.end.after is waiters[0]
    assert line.end.joined > waiters[-1].joined
