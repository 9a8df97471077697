"""Tests the explanation that a node gives when it has no leader."""

import pytest
from ticketing_server.cluster.no_leader import why
from ticketing_server.peers.messages import PeerHello

from tests.cluster.marks import starts_no_node

pytestmark = starts_no_node

CLUSTER = b"c" * 16


def hello(slot: int, cluster_id: bytes = b"", *, is_empty: bool = True) -> PeerHello:
    return PeerHello(
        node_id=slot + 10,
        slot=slot,
        cluster_id=cluster_id,
        is_empty=is_empty and not cluster_id,
        client_address=b"",
        versions=(1, 1),
    )


@pytest.mark.parametrize(
    ("cluster_id", "peers", "said"),
    [
        (b"", [], "when all nodes are up, but slots 1 and 2 are unreachable"),
        (b"", [hello(slot=1)], "when all nodes are up, but slot 2 is unreachable"),
        (b"", [hello(slot=1), hello(slot=2)], "is being founded"),
        (b"", [hello(slot=1), hello(slot=2, is_empty=False)], "because slot 2 is not empty"),
        (
            b"",
            [hello(slot=1), hello(slot=2, cluster_id=CLUSTER)],
            "slot 2 is in a cluster that has no leader",
        ),
        (CLUSTER, [], "can't reach a majority: slots 1 and 2 are unreachable"),
        (
            CLUSTER,
            [hello(slot=1), hello(slot=2)],
            "slots 1 and 2 are empty, and an empty node has no vote",
        ),
        (CLUSTER, [hello(slot=2)], "slot 1 is unreachable; slot 2 is empty"),
        (
            CLUSTER,
            [hello(slot=1, cluster_id=CLUSTER), hello(slot=2, cluster_id=CLUSTER)],
            ", and no leader has been elected yet",
        ),
        (
            CLUSTER,
            [hello(slot=1, cluster_id=CLUSTER)],
            ", and no leader has been elected yet; slot 2 is unreach",
        ),
    ],
)
def test_the_reason_names_the_slots(cluster_id: bytes, peers: list[PeerHello], said: str) -> None:
    assert said in why(
        slot=0, slots=3, cluster_id=cluster_id, peers={peer.slot: peer for peer in peers}
    )


@pytest.mark.parametrize("cluster_id", [b"", CLUSTER])
def test_a_node_with_another_secret_is_not_called_unreachable(cluster_id: bytes) -> None:
    said = why(slot=0, slots=3, cluster_id=cluster_id, peers={}, secrets_differ=True)
    assert said.endswith("1 and 2 are not connected: the nodes have different cluster secrets")
