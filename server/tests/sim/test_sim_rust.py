"""Runs short seeds with the Rust node, and with the Rust core in lockstep."""

from collections import Counter

import pytest

pytest.importorskip("ticketing_rust_node", reason="the Rust node is not built; it needs cargo")

from ticketing_sim.bugs import load_bugs
from ticketing_sim.runs import play, replay_command
from ticketing_sim.variant import Variant

SIMULATED_S = 8.0


def test_lockstep_leaves_a_seed_as_it_is() -> None:
    plain, in_lockstep = play(2, SIMULATED_S), play(2, SIMULATED_S, None, Variant(lockstep=True))
    assert (in_lockstep.failure, in_lockstep.digest) == ("", plain.digest)
    assert in_lockstep.counters["start in lockstep"]


def test_the_rust_node_reads_what_its_log_has_evicted() -> None:
    counters: Counter[str] = Counter()
    for seed, node in ((57, "native"), (58, "native"), (65, "mixed"), (66, "mixed")):
        outcome = play(seed, SIMULATED_S, None, variant := Variant(node=node))
        assert not outcome.failure, replay_command(seed, SIMULATED_S, variant)
        counters += outcome.counters
    wanted = {"entries read after a start", "entry read for a peer", "snapshot rebuilt in Rust"}
    assert wanted <= set(counters)


def test_a_seed_with_rust_nodes_can_be_repeated() -> None:
    variant = Variant(node="native")
    assert play(2, SIMULATED_S, None, variant).digest == play(2, SIMULATED_S, None, variant).digest
    assert replay_command(2, 60.0, variant) == "./nox -s sim -- --seed 2 --node native"


def test_lockstep_must_find_all_bugs_in_raft_but_that_of_recover() -> None:
    in_raft = [bug for bug in load_bugs() if any(".raft." in it.module for it in bug.patches)]
    left_out = [bug.id for bug in in_raft if not bug.is_in_raft_core]
    assert left_out == ["second-recovery-forgets-the-first"]
