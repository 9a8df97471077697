"""Tests how the harness finds the leader, mixes nodes, and determines what a test needs."""

from contextlib import closing
from pathlib import Path

import pytest
from ticketing_conformance.cluster.nodes import NATIVE, PYTHON, Cluster, Plan, View, leader_of
from ticketing_conformance.results import Result
from ticketing_conformance.script.cases import machine_needs, parse_cases
from ticketing_server.testing import ServerBroken

FOLLOWS = View(
    is_leader=False, has_leader=True, term=3, applied=9, commit=9, voters=3, is_voter=True
)


def view_in_term(term: int, *, leads: bool) -> View:
    return View(leads, True, term, 9, 9, 3, True)


def test_leader_of_picks_the_leader_with_the_highest_term():
    assert (
        leader_of({0: view_in_term(2, leads=True), 1: view_in_term(3, leads=True), 2: FOLLOWS}) == 1
    )


def test_leader_of_ignores_a_leader_with_a_stale_term():
    assert leader_of({0: view_in_term(2, leads=True), 1: FOLLOWS, 2: FOLLOWS}) is None


def test_leader_of_returns_none_if_no_node_leads():
    assert leader_of({0: FOLLOWS}) is None
    assert leader_of({}) is None


@pytest.mark.parametrize(
    ("slots", "leader", "kinds"),
    [(3, NATIVE, "npp"), (3, PYTHON, "pnn"), (5, NATIVE, "nnppp"), (5, PYTHON, "ppnnn")],
)
def test_the_leaders_kind_is_the_minority_of_a_mixed_cluster(slots, leader, kinds):
    plan = Plan(slots).mixed(("ticketingd",), leader)
    programs = [plan.program_of.get(slot, plan.program) for slot in range(slots)]
    assert "".join("n" if program else "p" for program in programs) == kinds


def test_a_cluster_that_only_claims_to_be_mixed_is_refused():
    with (
        closing(Cluster(Plan().mixed((), PYTHON))) as cluster,
        pytest.raises(ServerBroken, match="doesn't have both kinds of node"),
    ):
        cluster.wait_whole()


def test_the_command_that_repeats_a_case_chooses_the_same_servers():
    options = "--daemon=ticketingd --leader=native"
    result = Result("cluster/a", "cluster", "together", "failed", server_options=options)
    assert result.again == f'python -m ticketing_conformance {options} --case "cluster/a"'


def test_network_and_disk_needs_are_derived_from_cluster_steps():
    text = """
case cuts
  about a
  repeat i 1..2
    cluster start as=k network=1
  end
case fills
  about b
  cluster start as=k disk0_mib=24
case neither
  about c
  cluster start as=k
  server start network=1
"""
    cases = {case.name: case for case in parse_cases(text, "cluster", Path("a.case"))}
    assert cases["cuts"].machine == {"network"}
    assert cases["fills"].machine == {"disk"}
    assert machine_needs(cases["neither"].steps) == set()
