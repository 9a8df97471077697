"""Tests that a node stops if its leader has another entry in the place of a committed one."""

from collections.abc import Sequence

import pytest
from ticketing_server.raft.messages import BATCH, Append, Entry, HardState, Snapshot
from ticketing_server.raft.state import Restored

from tests.raft import peer_messages
from tests.raft.single_node import CLUSTER, start_node


def append(
    *, term: int, prev_index: int, prev_term: int, entry_terms: Sequence[int] = (), commit: int = 0
) -> Append:
    entries = tuple(
        Entry(index, entry_term, BATCH, stamp=0, payload=b"")
        for index, entry_term in enumerate(entry_terms, prev_index + 1)
    )
    return peer_messages.append(
        term=term, prev_index=prev_index, prev_term=prev_term, entries=entries, commit=commit
    )


CONFLICTING = {
    "a committed entry is replaced": append(term=6, prev_index=5, prev_term=4, entry_terms=[6]),
    "the previous entry differs": append(term=6, prev_index=6, prev_term=5),
    "the previous entry is older": append(term=6, prev_index=6, prev_term=3, entry_terms=[6]),
    "a compacted entry is replaced": append(term=6, prev_index=2, prev_term=2, entry_terms=[6]),
    "the leader of the same term differs": append(term=4, prev_index=5, prev_term=3),
}
HARMLESS = {
    "an uncommitted entry is replaced": append(
        term=6, prev_index=5, prev_term=4, entry_terms=[4, 6]
    ),
    "the leader probes beyond the commit index": append(
        term=6, prev_index=7, prev_term=5, entry_terms=[6]
    ),
    "compacted entries are repeated": append(term=6, prev_index=1, prev_term=1, entry_terms=[2, 3]),
    "the leader is stale": append(term=3, prev_index=4, prev_term=3, entry_terms=[3]),
}
CASES = CONFLICTING | HARMLESS


@pytest.mark.parametrize("has_rust", [False, True], ids=["python", "lockstep"])
@pytest.mark.parametrize("case", CASES)
def test_a_node_stops_only_if_an_append_contradicts_a_committed_entry(
    case: str, has_rust: bool, request: pytest.FixtureRequest
) -> None:
    """Every leader has all committed entries (Raft §5.4), unless a disk has lost synced data.

    The node must then neither answer nor write, because its log may be the only complete one. Here
    its snapshot ends at entry 4 of term 3. Entries 5 to 7 are of term 4, and 6 is committed.
    """
    if has_rust:
        request.getfixturevalue("lockstep")
    message, conflicts = CASES[case], case in CONFLICTING
    snapshot = Snapshot(index=4, term=3, stamp=0, configuration=CLUSTER)
    node = start_node(Restored(HardState(term=4), snapshot))
    node.step(append(term=4, prev_index=4, prev_term=3, entry_terms=[4, 4, 4], commit=6), now_ns=0)
    node.synced(node.take(now_ns=0).save.number, now_ns=0)
    node.step(message, now_ns=0)
    effects = node.take(now_ns=0)
    assert (node.has_conflict, node.is_reverted) == (conflicts, conflicts)
    assert bool(effects.now or effects.after_sync or effects.save) != conflicts
