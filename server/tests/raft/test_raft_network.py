"""Runs the Raft core under random faults, checking the invariants after every event."""

from collections import Counter

import pytest

from tests.raft.random_faults import BATCH_OF_SEEDS, SEEDS, run_seed


@pytest.mark.parametrize("first", range(0, SEEDS, BATCH_OF_SEEDS))
def test_random_faults_break_no_invariant_and_the_cluster_recovers(first: int) -> None:
    """`Checks` covers election safety, log matching, leader completeness and applied entries.

    Each kind of rare event must occur, or the seeds would prove little.
    """
    counters: Counter[str] = Counter()
    for seed in range(first, first + BATCH_OF_SEEDS):
        try:
            counters.update(run_seed(seed).counters)
        except Exception as error:
            raise AssertionError(f"seed {seed}: {error!r}") from error
    rare = ("election", "crash", "lost", "install", "compact", "transfer", "replace", "truncate")
    assert all(counters[name] for name in rare), counters


def test_the_same_seed_gives_the_same_run() -> None:
    one, other = run_seed(4), run_seed(4)
    assert one.counters == other.counters
    assert one.describe() == other.describe()
