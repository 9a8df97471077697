"""Explains to operators why a node has no known leader."""

from collections.abc import Mapping

from ticketing_server.peers.handshake import SECRETS_DIFFER
from ticketing_server.peers.messages import PeerHello


def why(
    slot: int,
    slots: int,
    cluster_id: bytes,
    peers: Mapping[int, PeerHello],
    *,
    secrets_differ: bool = False,
) -> str:
    """Explain why a node has no known leader.

    `slot` is the node's own slot. `peers` maps each connected peer's slot to its hello message.
    `secrets_differ` names no slot, because a peer says who it is only after it has proved a secret.
    """
    missing = f"not connected: {SECRETS_DIFFER}" if secrets_differ else "unreachable"
    away = [other for other in range(slots) if other != slot and other not in peers]
    foreign = [other for other, hello in peers.items() if hello.cluster_id]
    empty = [other for other, hello in peers.items() if not hello.cluster_id and hello.is_empty]
    used = [other for other in peers if other not in foreign and other not in empty]
    if cluster_id:
        found = [f"{_slots(away)} {missing}"] if away else []
        if empty:
            found.append(
                f"{_slots(empty)} empty, and an empty node has no vote until it has joined"
            )
        belongs = f"this node belongs to cluster {cluster_id.hex()}"
        if 1 + len(foreign) + len(used) > slots // 2:
            return "; ".join((f"{belongs}, and no leader has been elected yet", *found))
        return f"{belongs} and can't reach a majority: {'; '.join(found)}"
    if foreign:
        text = f"{_slots(foreign)} in a cluster that has no leader to admit this empty node"
    elif used:
        text = f"this empty node won't found a cluster, because {_slots(used)} not empty"
    elif away:
        text = f"a cluster is founded when all nodes are up, but {_slots(away)} {missing}"
    else:
        return "the cluster is being founded"
    return text


def _slots(numbers: list[int]) -> str:
    shown = [str(number) for number in sorted(numbers)]
    if len(shown) == 1:
        return f"slot {shown[0]} is"
    return f"slots {', '.join(shown[:-1])} and {shown[-1]} are"
