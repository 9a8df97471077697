"""Tests that the search of every interleaving can fail, and says why."""

import subprocess
import sys
from dataclasses import replace
from itertools import count

import pytest
from ticketing_server.raft.candidate import Candidate
from ticketing_server.raft.election_timer import ElectionTimer
from ticketing_server.raft.follower import Follower
from ticketing_server.raft.leader import Leader
from ticketing_server.raft.progress import Progress
from ticketing_server.raft.state import NodeState
from ticketing_sim.bugs import LIST, SEARCH, find, load_bugs
from ticketing_sim.search import fields
from ticketing_sim.search.checks import Committed, Elected, Terms, View, violations
from ticketing_sim.search.explore import Search
from ticketing_sim.search.models import SMALL

ONE_TERM = replace(SMALL["conflicts"], last_term=2)
LOG = Terms(base=1, terms=(1, 2))
ENTRY = Committed(at=2, term=2, leader_term=2, voters=frozenset({1, 2, 3}))


def test_a_whole_search_passes():
    result = Search(ONE_TERM).run()
    assert result.has_passed
    assert result.states > 100


def test_a_search_that_is_cut_short_fails():
    result = Search(SMALL["conflicts"]).run(seconds_max=0.5, clock=count().__next__)
    assert (result.has_passed, str(result)) == (False, "ran out of time after 1,000 states")
    result = Search(ONE_TERM).run(states_max=50)
    assert (result.has_passed, str(result)) == (False, "ran out of memory after 51 states")


def test_the_command_runs_its_searches_in_workers():
    command = [sys.executable, "-m", "ticketing_sim.search", "--model=lease", "--states=50"]
    done = subprocess.run(command, cwd=LIST.parents[1], capture_output=True, text=True, timeout=120)
    assert done.stdout.startswith("FAILED lease: ran out of memory after 51 states"), done.stderr
    assert done.returncode == 1


def test_a_bug_is_missed_if_its_search_runs_out_of_cpu_time(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(LIST.parents[1]))
    (bug,) = (bug for bug in load_bugs() if bug.id == "answers-during-transfer")
    assert find(bug, SEARCH, cpu_limit_s=0.001) == (False, "no end within 0.001 s of CPU time")


def test_a_violation_has_its_shortest_trace_in_words(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(LIST.parents[1]))
    (bug,) = (bug for bug in load_bugs() if bug.id == "answers-during-transfer")
    is_found, output = find(bug, SEARCH)
    assert is_found
    assert output.splitlines()[1:] == [
        "Node 1 begins a transfer to node 2.",
        "Node 2 receives a request to take over from node 1, for term 2."
        " It is now a candidate in term 3.",
        "Node 3 receives a request for a vote from node 2, for term 3."
        " It is now a follower in term 3.",
        "Node 2 receives a vote from node 3, for term 3. It wins term 3.",
        "in lease, no late answer: node 1 may answer after the election of node 2",
    ]


def test_an_error_of_the_core_is_a_violation(monkeypatch):
    monkeypatch.setattr(Follower, "_on_append", lambda self, message: {}["gone"])
    result = Search(ONE_TERM).run()
    assert result.violation == "no error: the core raised KeyError('gone')"
    assert "receives entry 2" in result.trace[-1]


@pytest.mark.parametrize("part", [NodeState, ElectionTimer, Follower, Candidate, Leader, Progress])
def test_a_new_field_of_the_core_stops_the_search(part, monkeypatch):
    original = part.__init__

    def with_field(self, *arguments, **options):
        original(self, *arguments, **options)
        self.grace_ns = 0

    monkeypatch.setattr(part, "__init__", with_field)
    with pytest.raises(fields.UnknownField, match=r"\.grace_ns"):
        Search(ONE_TERM).run()


def test_every_class_has_the_fields_that_its_rules_name(monkeypatch):
    seen, rules_of = set(), fields._rules_of

    def noting(part, values):
        seen.add(type(part).__name__)
        return rules_of(part, values)

    monkeypatch.setattr(fields, "_rules_of", noting)
    for name in ("lease", "conflicts"):
        Search(SMALL[name]).run(states_max=100)
    assert seen == set(fields.FIELDS)


def test_every_small_model_must_find_a_bug():
    assert {bug.model for bug in load_bugs() if bug.check} == set(SMALL)


@pytest.mark.parametrize(
    ("change", "facts", "check"),
    [
        ({}, [], ""),
        ({"disk": Terms(3, (2,))}, [], ""),
        ({}, [Elected(2, 2)], "one leader"),
        ({"may_answer": True}, [Elected(3, 2)], "no late answer"),
        ({"disk": Terms(1, (1,))}, [], "on a majority"),
        ({"disk": Terms(2, (3,))}, [], "on a majority"),
        ({"commit": 3}, [], "on a majority"),
        ({}, [ENTRY._replace(term=3)], "never replaced"),
        ({"log": Terms(1, (1, 3))}, [], "never replaced"),
        ({"log": Terms(1, (1,)), "commit": 1, "term": 3}, [Elected(3, 1)], "never replaced"),
        ({"sees_loss": True}, [], "no false loss"),
    ],
)
def test_each_check_can_fail(change, facts, check):
    other = View(
        node=2,
        role="follower",
        term=2,
        may_answer=False,
        sees_loss=False,
        commit=2,
        log=LOG,
        disk=LOG,
        disk_term=2,
    )
    views = [other._replace(node=1, **change), other]
    found = violations(views, frozenset([Elected(2, 1), ENTRY, *facts]))
    assert next(found, "").partition(":")[0] == check
