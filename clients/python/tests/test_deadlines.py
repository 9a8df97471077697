"""Tests that the deadline heap gives the same results as a linear search."""

import random

from ticketing._core.deadlines import Deadlines


class Thing:
    due_ns: int | None = None
    stalled_before_ns = 0


def test_the_earliest_deadline_comes_first() -> None:
    chance = random.Random(1)
    deadlines, things = Deadlines(), [Thing() for _ in range(20)]
    expected: dict[object, int] = {}
    for now_ns in range(5000):
        for thing in chance.choices(things, k=chance.randrange(4)):
            due_ns = chance.choice([None, now_ns + chance.randrange(10), now_ns + 5000])
            deadlines.set(thing, due_ns)
            expected.pop(thing, None)
            if due_ns is not None:
                expected[thing] = due_ns
        first_ns = min(expected.values(), default=None)
        assert deadlines.next_ns() == first_ns
        due = deadlines.pop_due(now_ns)
        if first_ns is None or first_ns > now_ns:
            assert due is None
        else:
            assert expected.pop(due) == first_ns
        assert len(deadlines._heap) < 200
