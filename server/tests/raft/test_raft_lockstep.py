"""Tests that the Rust core has Python's defaults, and that lockstep notices what it should."""

from collections.abc import Iterator
from inspect import isfunction
from itertools import count

import pytest

pytest.importorskip("ticketing_rust_node", reason="the Rust node is not built; it needs cargo")

import ticketing_rust_node
from ticketing_server.cluster import entries
from ticketing_server.cluster.values import SnapshotPolicy
from ticketing_server.raft.core import Raft, founding_entry
from ticketing_server.raft.election_timer import ElectionTimer
from ticketing_server.raft.messages import ENTRY_OVERHEAD_BYTES
from ticketing_server.raft.saves import Saves
from ticketing_server.raft.state import NodeState, Restored
from ticketing_server.raft.timing import Timing, Windows
from ticketing_server.storage.store import Sizes
from ticketing_server.table import interface
from ticketing_sim.difference import Difference
from ticketing_sim.lockstep import LockstepRaft

from tests.raft.peer_messages import heartbeat
from tests.raft.random_faults import BATCH_OF_SEEDS, SEEDS, run_seed
from tests.raft.single_node import CLUSTER

HEARTBEAT = heartbeat(sender=2, term=2)
QUICK_SEEDS = 12


def founded(entropy: Iterator[int]) -> LockstepRaft:
    core = LockstepRaft(node_id=1, restored=Restored(), entropy=entropy, now_ns=0)
    core.found(founding_entry(CLUSTER), now_ns=0)
    core.take(0)
    return core


def test_both_languages_have_the_same_defaults_and_limits() -> None:
    assert ticketing_rust_node.defaults() == {
        "Timing": Timing(),
        "Windows": Windows(),
        "SnapshotPolicy": SnapshotPolicy(),
        "Sizes": Sizes(),
        "REQUESTS_MAX": entries.REQUESTS_MAX,
        "BYTES_MAX": entries.BYTES_MAX,
        "WORK_MAX": interface.WORK_MAX,
        "SHARE_MAX": interface.SHARE_MAX,
        "WORK_PER_TURN": interface.WORK_PER_TURN,
        "ENTRY_OVERHEAD_BYTES": ENTRY_OVERHEAD_BYTES,
    }


@pytest.mark.usefixtures("lockstep")
@pytest.mark.parametrize(
    "seeds",
    [
        range(QUICK_SEEDS),
        *(
            pytest.param(range(first, first + BATCH_OF_SEEDS), marks=pytest.mark.slow)
            for first in range(QUICK_SEEDS, SEEDS, BATCH_OF_SEEDS)
        ),
    ],
    ids=str,
)
def test_both_cores_act_alike_under_random_faults(seeds: range) -> None:
    for seed in seeds:
        try:
            network = run_seed(seed)
        except Difference as error:
            raise AssertionError(f"seed {seed}: {error}") from error
        assert {type(core) for core in network.nodes.values()} == {LockstepRaft}


def test_lockstep_repeats_every_public_method_in_rust() -> None:
    public = {name for name, it in vars(Raft).items() if isfunction(it) and name[0] != "_"}
    assert public - set(vars(LockstepRaft)) == {"wake_ns"}, "only this one is part of the state"


def test_lockstep_notices_different_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    core = founded(count())
    monkeypatch.setattr(NodeState, "send", lambda self, message: self._now.extend([message] * 2))
    core.step(HEARTBEAT, now_ns=1)
    with pytest.raises(Difference, match=r"take\(1,\): the result\.now: Python has"):
        core.take(1)


def test_lockstep_notices_different_state(monkeypatch: pytest.MonkeyPatch) -> None:
    core = founded(count())
    monkeypatch.setattr(Saves, "synced", lambda self, number: None)
    with pytest.raises(Difference, match=r"stable_index'\]: Python has 0, and Rust has 1"):
        core.synced(number=1, now_ns=1)


@pytest.mark.parametrize(("draws", "word"), [(0, "more"), (2, "fewer")])
def test_lockstep_notices_a_different_number_of_random_draws(
    draws: int, word: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    core = founded(iter(int, 1))
    monkeypatch.setattr(
        ElectionTimer, "_draw", lambda self, _: sum(next(self._entropy) for _ in range(draws))
    )
    with pytest.raises(Difference, match=f"Rust draws {word} random numbers"):
        core.step(HEARTBEAT, now_ns=1)


def test_lockstep_accepts_an_exception_only_if_rust_fails_too(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with pytest.raises(ValueError, match="save 9 was never requested"):
        founded(count()).synced(number=9, now_ns=1)
    core = founded(count())
    monkeypatch.setattr(Saves, "synced", lambda self, number: 1 / 0)
    with pytest.raises(Difference, match="Python has ZeroDivisionError"):
        core.synced(number=1, now_ns=1)
