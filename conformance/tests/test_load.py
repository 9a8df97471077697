"""Tests what the `load …` commands record and when they fail, using a single server."""

from pathlib import Path

import pytest
from ticketing_conformance.adapters.languages import AdapterPool, load_languages
from ticketing_conformance.cluster.history import Holding, to_line
from ticketing_conformance.mixed import seats
from ticketing_conformance.peers.server_pool import ServerPool
from ticketing_conformance.runner import run_case
from ticketing_conformance.script.cases import parse_cases
from ticketing_conformance.script.context import Arguments, Context, StepFailed
from ticketing_conformance.verbs.load import History, LoadVerbs, ProcessLoad

PYTHON = load_languages()["python"]
CASE = """
case load
  about Clients of a process and members use tickets of one server together
  timeout 90
  counts least = 20 20
  server start
  load start as=l clients=2 workers=3 keys=2 hold_ms=5
  load members as=m keys=2
  load goes_on l tickets={least}
  load stop l m -> ok failed=0 tickets>={least} released>={least}
  server empty
"""


def failure_of(script: str) -> str:
    """Run a test case with two Python members, and return why it failed, or "" if it passed."""
    (case,) = parse_cases(script, "cluster", Path("load.case"))
    adapters, servers = AdapterPool(), ServerPool()
    try:
        others = seats([(PYTHON, "async"), (PYTHON, "sync")])
        return run_case(case, PYTHON, "async", adapters, servers, others).failure
    finally:
        servers.close()
        adapters.close()


def test_a_case_with_both_process_and_member_loads_passes():
    assert failure_of(CASE) == ""


def test_waiting_for_a_load_fails_if_it_gets_no_new_tickets(tmp_path):
    load = object.__new__(ProcessLoad)
    load._history = tmp_path / "history"
    load._history.write_text(to_line(Holding("a", ("k",), 1, 0, 10)) + "\n")
    with pytest.raises(StepFailed, match="got 0 of 1 tickets"):
        load.wait_for(1, 0)


def test_nodes_are_not_compared_under_load():
    """Such a step would pass or fail depending on how busy the machine is."""
    script = CASE.replace("load goes_on l tickets={least}", "cluster same k")
    assert "under load; add `load stop l m` first" in failure_of(script)


class Seen:
    """A fake load generator that reports the given `Holding` records."""

    def __init__(self, *holdings: Holding) -> None:
        self._holdings = list(holdings)

    def end(self) -> History:
        """Return a history that contains the predefined `Holding` records."""
        return History(self._holdings)


def test_an_overlap_between_two_loads_fails_the_step(tmp_path):
    verbs = LoadVerbs(Context(tmp_path, 1e18), None, dict)
    verbs._loads = {
        "l": [Seen(Holding("a", ("k",), 1, 0, 10))],
        "m": [Seen(Holding("b", ("k",), 2, 9, 20))],
    }
    with pytest.raises(StepFailed, match="1 faults: k: b had token 2"):
        verbs.do(Arguments("load", ["stop", "l", "m"], {}))


def test_a_soak_run_uses_the_second_value_of_counts():
    (case,) = parse_cases(CASE.replace("= 20 20", "= 20 500"), "cluster", Path("load.case"))
    assert case.counts == (("least", "20", "500"),)
    assert case.at_length().counts[0][1] == "500"
    assert case.at_length().seconds == 90
