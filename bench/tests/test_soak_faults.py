"""Tests that each check of the soak with faults can fail, with doctored records."""

import random
from collections import Counter
from dataclasses import replace
from itertools import islice

import pytest

from bench.soak.faults.__main__ import LEADER, PROGRAMS, expected, schedule
from bench.soak.faults.checks import Grant, Place, Record, problems
from bench.soak.faults.clients import KINDS
from bench.soak.faults.nodes import FAULTS, leader_of

EXPECTED = expected(PROGRAMS["mixed"])
EVENTS = [name for name in EXPECTED if not name.startswith("grants")]


def grant(token, kind, keys, began, ended, limit=1):
    return Grant(f"c{token}", tuple(keys), token, began, ended, limit=limit, kind=kind, asked_ns=0)


@pytest.fixture
def record():
    """Return the record of a good run. Each grant's token is ten times its index."""
    grants = [
        grant(0, "lock", "a", 10, 20),
        grant(10, "set", "ab", 20, 30),
        grant(20, "reader", "a", 31, 40, 0xFFFF),
        grant(30, "reader", "a", 30, 40, 0xFFFF),
        grant(40, "semaphore", "s", 10, 50, 2),
        grant(50, "semaphore", "s", 10, 40, 2),
        grant(60, "semaphore", "s", 40, 50, 2),
        grant(70, "renewed lease", "r", 50, 60),
        grant(80, "expired lease", "x", 60, 70),
        grant(90, "lock", "a", 70, 80),
    ]
    queue = [Place("first", 1), Place("second", 2), Place("third", 3)]
    return Record(grants, [queue], [(7, ["aa", "aa", "aa"])], [], Counter(EVENTS))


def test_a_good_run_passes(record):
    assert problems(record, EXPECTED) == []


@pytest.mark.parametrize(
    ("index", "change", "text"),
    [
        (1, {"began_ns": 19}, "a: c10 had token 10"),
        (2, {"ended_ns": 71}, "a: 2 holders with a limit of 1"),
        (6, {"began_ns": 39}, "s: 3 holders with a limit of 2"),
        (8, {"token": 70}, "token 70 was granted to c70 and to c80"),
        (8, {"token": 65, "asked_ns": 51}, "a token fell: c80 got 65"),
        (2, {"token": 5}, "a token of a fell: c20 got 5 after 10"),
        (9, {"token": 25}, "a token of a fell: c90 got 25 after 30"),
        (0, {"lost": "not_held"}, "c0 lost token 0 of a too early"),
    ],
)
def test_a_bad_grant_fails(record, index, change, text):
    record.grants[index] = replace(record.grants[index], **change)
    [found] = problems(record, EXPECTED)
    assert found.startswith(text)


def test_a_lower_token_may_arrive_later_if_it_was_asked_for_earlier(record):
    record.grants[8] = replace(record.grants[8], token=65, asked_ns=50)
    assert problems(record, EXPECTED) == []


def test_only_a_waiter_that_was_away_may_be_overtaken(record):
    record.queues[0][0] = Place("first", 4)
    assert problems(record, EXPECTED) == [
        "a place was lost in round 1: second (token 2) was granted before first (token 4)"
    ]
    record.queues[0][0] = Place("first", 4, was_away=True)
    assert problems(record, EXPECTED) == []
    record.queues[0][1] = Place("second", 5, was_away=True)
    assert problems(record, EXPECTED) == ["never happened: checked: places in queues"]


def test_checksums_must_be_compared_and_agree(record):
    record.checksums.insert(0, (3, ["aa", "ab", "aa"]))
    assert problems(record, EXPECTED) == ["the checksums differ at entry 3: aa ab aa"]
    record.checksums.clear()
    assert problems(record, EXPECTED) == ["never happened: checked: checksums of all nodes"]


def test_an_error_fails(record):
    record.errors.append("slot 1 crashed")
    assert problems(record, EXPECTED) == ["slot 1 crashed"]


@pytest.mark.parametrize("name", EVENTS)
def test_each_fault_and_each_kind_of_leader_must_happen(record, name):
    del record.events[name]
    assert problems(record, EXPECTED) == [f"never happened: {name}"]


@pytest.mark.parametrize("kind", [kind.name for kind in KINDS])
def test_each_kind_of_grant_must_happen(record, kind):
    record.grants = [grant for grant in record.grants if grant.kind != kind]
    assert f"never happened: grants: {kind}" in problems(record, EXPECTED)


@pytest.mark.parametrize(
    ("index", "name"), [(2, "readers of a key"), (4, "holders of a semaphore")]
)
def test_a_key_must_really_be_shared(record, index, name):
    del record.grants[index]
    assert problems(record, EXPECTED) == [f"never happened: shared: most {name}"]


def test_every_fault_hits_the_leader_first():
    first = islice(schedule(random.Random(1)), len(FAULTS))
    assert set(first) == {(fault, LEADER) for fault in FAULTS}


@pytest.mark.parametrize(
    ("views", "leader"),
    [
        ([(2, 1), (2, 1)], 1),
        ([(2, 1), (3, 1)], None),
        ([(2, 2), (2, 2)], None),
        ([(2, None), (2, None)], None),
    ],
)
def test_a_leader_counts_if_it_answers_and_all_follow_it(views, leader):
    pages = {slot: {"term": term, "leader_slot": it} for slot, (term, it) in enumerate(views)}
    assert leader_of(pages) == leader
