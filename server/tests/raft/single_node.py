"""Drives one Raft core, while the test plays its peers, its disk and its clock.

With the fixture `both_cores`, each call is repeated on the Rust core.
"""

from itertools import repeat

from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.core import Raft, founding_entry
from ticketing_server.raft.leader import Leader
from ticketing_server.raft.messages import NOOP
from ticketing_server.raft.state import LEADER, Restored
from ticketing_server.raft.timing import MS, Windows

from tests.raft.peer_messages import acceptance, heartbeat_reply, vote

SECOND = 1000 * MS
CLUSTER = Configuration(b"sixteen bytes ..", members=((0, 1), (1, 2), (2, 3)), slots=3)
"""Nodes 1, 2 and 3, in slots 0, 1 and 2."""
ALONE = Configuration(CLUSTER.cluster_id, members=((0, 1),), slots=1)


def start_node(
    restored: Restored | None = None,
    *,
    node_id: int = 1,
    random_number: int = 0,
    windows: Windows | None = None,
) -> Raft:
    """Start a node at time 0. By default it is empty, and draws the shortest timeouts."""
    return Raft(node_id, restored or Restored(), repeat(random_number), now_ns=0, windows=windows)


def founded(configuration: Configuration, windows: Windows | None = None) -> Raft:
    """Return node 1 as a follower in term 1, with only the founding entry on its disk."""
    node = start_node(windows=windows)
    assert node.found(founding_entry(configuration), now_ns=0)
    sync(node, now_ns=0)
    return node


def sync(node: Raft, now_ns: int) -> None:
    """Sync all pending writes to disk, and propose the NOOP if the node was just elected."""
    effects = node.take(now_ns)
    while effects.save is not None:
        node.synced(effects.save.number, now_ns)
        if effects.elected:
            node.propose(b"", now_ns, NOOP)
        effects = node.take(now_ns)
    if effects.elected:
        node.propose(b"", now_ns, NOOP)
        sync(node, now_ns)


def elect(node: Raft) -> None:
    """Let a newly founded node win term 2 at 400 ms. No peer has its NOOP, entry 2, yet."""
    for now_ms in range(0, 401, 50):
        node.tick(now_ms * MS)
    now_ns = 400 * MS
    node.step(vote(sender=2, term=1, campaign=2, pre=True), now_ns)
    sync(node, now_ns)
    node.step(vote(sender=2, term=2, campaign=2), now_ns)
    assert node.role == LEADER
    sync(node, now_ns)


def leading(windows: Windows | None = None) -> Raft:
    """Return node 1 as the leader of term 2, at 400 ms. Both peers have entries 1 and 2."""
    node = founded(CLUSTER, windows)
    elect(node)
    now_ns = 400 * MS
    for peer in (2, 3):
        node.step(heartbeat_reply(sender=peer, term=2, round=1), now_ns)
        node.step(acceptance(sender=peer, term=2, index=2), now_ns)
    assert node.commit == 2
    node.take(now_ns)
    return node


def leading_after_compaction() -> Raft:
    """Like `leading`, but node 3 lacks entry 2, and can get it only in a snapshot."""
    node = founded(CLUSTER)
    elect(node)
    node.step(acceptance(sender=2, term=2, index=2), 400 * MS)
    node.take(400 * MS)
    node.compact(index=2, trailing=0)
    return node


def latest_round(node: Raft) -> int:
    """Return the sequence number of the leader's latest round of heartbeats."""
    assert isinstance(node._state, Leader)
    return node._state.rounds.last


def run_leader(node: Raft, until_ms: int, answering: tuple[int, ...]) -> None:
    """Tick the node and sync its disk every 50 ms until `until_ms`.

    The peers in `answering` answer each heartbeat immediately.
    """
    start_ms = node.now_ns // MS
    for now_ms in range(start_ms, until_ms + 1, 50):
        node.tick(now_ms * MS)
        for peer in answering:
            if peer in node.peers:
                node.step(
                    heartbeat_reply(sender=peer, term=node.term, round=latest_round(node)),
                    now_ms * MS,
                )
        sync(node, now_ms * MS)
