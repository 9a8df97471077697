"""Lets the leader replace an unresponsive member with a learner (a non-voting node)."""

from ticketing_server.raft.configuration import encode_member
from ticketing_server.raft.messages import ADD, REMOVE
from ticketing_server.raft.progress import REPLICATE, Progress
from ticketing_server.raft.state import NodeState


def next_change(node: NodeState, peers: dict[int, Progress]) -> tuple[int, bytes] | None:
    """Return the kind and payload of the next membership change, or None.

    A member is replaced in two steps: the leader removes the unresponsive member, then adds the
    learner in the same slot. The leader starts only if the learner has all committed entries and a
    majority of the remaining voters have responded recently.
    """
    configuration = node.configuration
    heard = {node.node_id}
    heard.update(
        other for other, peer in peers.items() if peer.is_recently_active(node.now_ns, node.timing)
    )
    for learner, peer in peers.items():
        if learner in configuration.voters or peer.slot is None or learner not in heard:
            continue
        if peer.state != REPLICATE or peer.match < node.commit:
            continue
        holder = configuration.holder(peer.slot)
        if holder is None:
            return ADD, encode_member(peer.slot, learner)
        others = configuration.voters - {holder}
        is_majority_heard = len(heard & others) > len(others) // 2
        if is_majority_heard and _is_gone(node, peers.get(holder)):
            return REMOVE, encode_member(peer.slot, holder)
    return None


def _is_gone(node: NodeState, peer: Progress | None) -> bool:
    return peer is not None and node.now_ns - peer.heard_ns >= node.timing.replace_ns
