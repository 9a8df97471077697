"""Tests founding, proposals, replication, compaction and timers on a single Raft core."""

import pytest
from ticketing_server.raft.core import founding_entry
from ticketing_server.raft.messages import (
    BATCH,
    ENTRY_OVERHEAD_BYTES,
    NOOP,
    REMOVE,
    Append,
    Entry,
    HardState,
    InstallSnapshot,
    Snapshot,
)
from ticketing_server.raft.progress import PROBE, REPLICATE, Progress
from ticketing_server.raft.saves import Saves
from ticketing_server.raft.state import FOLLOWER, LEADER, Restored
from ticketing_server.raft.timing import MS, Timing, Windows

from tests.raft.peer_messages import acceptance, append, heartbeat_reply, rejection
from tests.raft.single_node import (
    ALONE,
    CLUSTER,
    SECOND,
    founded,
    latest_round,
    leading,
    leading_after_compaction,
    start_node,
    sync,
)

pytestmark = pytest.mark.usefixtures("both_cores")


def batch(index: int, term: int) -> Entry:
    return Entry(index, term, BATCH, stamp=0, payload=b"")


def test_proposals_pause_while_too_many_bytes_are_uncommitted() -> None:
    """Otherwise, the log of a leader with slow followers would grow without limit."""
    node = leading(Windows(uncommitted_bytes=100, unsynced_entries=1000))
    now_ns = 410 * MS
    assert node.propose(bytes(101 - ENTRY_OVERHEAD_BYTES), now_ns) == 3
    assert not node.may_propose
    assert node.propose(b"", now_ns) is None
    sync(node, now_ns)
    node.step(acceptance(sender=2, term=2, index=3), now_ns)
    assert node.may_propose


def test_a_leader_limits_the_unacknowledged_bytes_for_each_follower() -> None:
    """Only three entries of 100 bytes are sent, or a slow follower's queue could fill memory."""
    windows = Windows(bytes=300, unsynced_entries=1000)
    node = leading(windows)
    for _ in range(5):
        node.propose(bytes(100 - ENTRY_OVERHEAD_BYTES), 410 * MS)
    sent = [m for m in node.take(410 * MS).now if isinstance(m, Append) and m.to == 2]
    assert [entry.index for message in sent for entry in message.entries] == [3, 4, 5]


def test_propose_refuses_a_follower_a_membership_change_and_a_second_noop() -> None:
    """Only a leader creates entries, and only the core knows when members may safely change."""
    node = founded(CLUSTER)
    assert node.propose(b"x", now_ns=0) is None
    assert node.propose(b"", now_ns=0, kind=NOOP) is None
    with pytest.raises(ValueError, match="can propose entries of kind 3"):
        node.propose(b"x", now_ns=0, kind=REMOVE)
    leader = leading()
    assert leader.propose(b"", 410 * MS, NOOP) is None


def test_truncating_a_committed_entry_is_an_error() -> None:
    """A committed entry may already be applied, so replacing it would make replicas differ."""
    node = leading()
    with pytest.raises(AssertionError, match="entry 2 has a conflict"):
        node.truncate_from(2)


@pytest.mark.parametrize(
    "wrong", [batch(index=4, term=2), batch(index=3, term=1)], ids=["gap", "lower term"]
)
def test_an_entry_that_does_not_follow_the_previous_one_is_an_error(wrong: Entry) -> None:
    """Log matching relies on consecutive indexes, and on terms that never decrease."""
    node = founded(CLUSTER)
    entries = (batch(index=2, term=2), wrong)
    with pytest.raises(ValueError, match="doesn't follow"):
        node.step(append(term=2, prev_index=1, prev_term=1, entries=entries), now_ns=0)


def test_a_save_after_a_truncation_has_the_unsaved_entries_before_it() -> None:
    """Otherwise, the log on disk would have a gap."""
    node = founded(CLUSTER)
    kept, replaced, new = batch(index=2, term=2), batch(index=3, term=2), batch(index=3, term=3)
    node.step(append(term=2, prev_index=1, prev_term=1, entries=(kept, replaced)), now_ns=0)
    node.step(append(sender=3, term=3, prev_index=2, prev_term=2, entries=(new,)), now_ns=0)
    assert tuple(node.take(now_ns=0).save.entries) == (kept, new)


def test_entries_that_are_saved_with_a_snapshot_count_as_synced() -> None:
    node = founded(CLUSTER)
    snapshot = Snapshot(index=5, term=2, stamp=0, configuration=CLUSTER)
    node.step(InstallSnapshot(sender=2, to=1, term=2, snapshot=snapshot, round=1), now_ns=0)
    entries = (batch(index=6, term=2),)
    node.step(append(term=2, prev_index=5, prev_term=2, entries=entries), now_ns=0)
    sync(node, now_ns=0)
    assert node.saves.stable_index == 6


def test_replies_from_a_non_member_or_for_another_node_are_ignored() -> None:
    """Otherwise, their higher term would depose a healthy leader."""
    node = leading()
    node.step(acceptance(sender=9, term=7, index=2, round=99), 410 * MS)
    node.step(heartbeat_reply(sender=2, to=3, term=7, round=99), 410 * MS)
    assert (node.role, node.term) == (LEADER, 2)


def test_a_node_with_a_log_refuses_to_found_another_cluster() -> None:
    node = founded(CLUSTER)
    assert node.found(founding_entry(ALONE), now_ns=0) is False
    assert node.configuration == CLUSTER


@pytest.mark.parametrize(
    ("stored", "is_empty"),
    [(HardState(term=1), True), (HardState(term=1, vote=2), False), (HardState(term=2), False)],
)
def test_a_node_that_stored_only_the_founding_term_can_still_found_a_cluster(
    stored: HardState, is_empty: bool
) -> None:
    """A power cut may keep term 1 and lose the founding entry, which must not block a retry.

    A vote or a later term shows that the node already belongs to a cluster.
    """
    node = start_node(Restored(stored))
    assert node.found(founding_entry(CLUSTER), now_ns=0) is is_empty


def test_a_sole_leader_and_an_empty_node_need_no_timer() -> None:
    """An idle single server must not wake up, and its leader lease must not run out."""
    alone = founded(ALONE)
    assert alone.wake_ns() == 0
    alone.tick(now_ns=0)
    assert alone.wake_ns() is None
    sync(alone, now_ns=0)
    assert (alone.role, alone.wake_ns()) == (LEADER, None)
    assert (alone.named_leader(10**12), alone.may_propose) == (1, True)
    empty = start_node(node_id=7)
    empty.tick(10**12)
    assert (empty.wake_ns(), empty.role, empty.is_removed) == (None, FOLLOWER, False)


def test_followers_and_leaders_ask_for_a_tick_every_heartbeat_interval() -> None:
    """With rarer ticks, a follower would mistake its own sleep for a stall of its process."""
    node = founded(CLUSTER)
    assert node.wake_ns() == Timing().heartbeat_ns
    leader = leading()
    assert leader.wake_ns() == 450 * MS
    leader.propose(b"x", 420 * MS)
    leader.transfer(420 * MS, target=2)
    assert leader.wake_ns() == 450 * MS


def test_compaction_refuses_unapplied_entries_and_older_snapshots() -> None:
    """A snapshot covers only committed entries (Raft §7), because it can't be truncated."""
    node = leading()
    node.propose(b"x", 410 * MS)
    for index, text in ((3, "no snapshot of entry 3: 0 to 2"), (9, "no snapshot of entry 9")):
        with pytest.raises(ValueError, match=text):
            node.compact(index, trailing=0)
    made = node.compact(index=2, trailing=1)
    assert (made.index, made.term, made.configuration) == (2, 2, CLUSTER)
    assert node.log.base_index == 1
    assert node.compact(index=2, trailing=1) == made
    with pytest.raises(ValueError, match="older than 2"):
        node.compact(index=1, trailing=0)


def test_a_restart_from_a_snapshot_restores_the_members_and_the_log_position() -> None:
    """The entries that held these are gone, so the snapshot must carry them (Raft §7)."""
    node = leading()
    made = node.compact(index=2, trailing=0)
    again = start_node(Restored(node._saved_hard_state, made))
    assert (again.configuration, again.commit, again.applied) == (CLUSTER, 2, 2)
    assert (again.log.last_index, again.log.last_term, again.term) == (2, 2, 2)


def test_reporting_a_sync_that_was_never_requested_is_an_error() -> None:
    """Otherwise, a later save would count as synced before it is written."""
    saves = Saves(stable_index=0)
    with pytest.raises(ValueError, match="save 1 was never requested; the last one is 0"):
        saves.synced(number=1)


def test_progress_ignores_stale_and_duplicate_replies() -> None:
    """A rejection moves `next` back (Raft §5.3), but a delayed one must not undo progress."""
    peer = Progress(next_index=8, now_ns=0)
    assert not peer.refused(index=5, next_index=3)
    assert peer.refused(index=7, next_index=3)
    assert (peer.state, peer.next) == (PROBE, 3)
    assert peer.accepted(index=4, base_index=0)
    assert (peer.state, peer.next) == (REPLICATE, 5)
    assert not peer.refused(index=4, next_index=2)
    assert not peer.accepted(index=4, base_index=0)
    assert peer.refused(index=6, next_index=2)
    assert (peer.state, peer.next, peer.match) == (PROBE, 5, 4)


def test_an_unacknowledged_snapshot_is_sent_again_after_a_minute() -> None:
    """Node 3 needs a retry to catch up, but one for each rejection would flood its link."""
    node = leading_after_compaction()
    sent = []
    for now_ns in range(500 * MS, 90 * SECOND, 100 * MS):
        node.tick(now_ns)
        for peer in (2, 3):
            node.step(heartbeat_reply(sender=peer, term=2, round=latest_round(node)), now_ns)
        node.step(rejection(sender=3, term=2, index=2, round=latest_round(node)), now_ns)
        if any(isinstance(message, InstallSnapshot) for message in node.take(now_ns).now):
            sent.append(now_ns)
    assert sent == [500 * MS, 60_500 * MS]
    assert node.peers[2].state == REPLICATE


def test_only_an_empty_node_can_be_founded_with_a_snapshot() -> None:
    """The snapshot is saved in place of the log, so a member would lose its entries."""
    snapshot = Snapshot(index=5, term=1, stamp=0, configuration=ALONE)
    empty = start_node()
    assert empty.found_with(snapshot, now_ns=0)
    save = empty.take(now_ns=0).save
    assert (save.hard_state, save.snapshot) == (HardState(term=1), snapshot)
    assert (empty.configuration, empty.commit) == (ALONE, 5)
    member = founded(CLUSTER)
    assert not member.found_with(snapshot, now_ns=0)
    assert (member.configuration, member.take(now_ns=0).save) == (CLUSTER, None)
