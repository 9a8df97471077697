"""The steps of a rolling upgrade of an in-memory cluster."""

from ticketing_sim.program import Program

from tests.cluster.node_network import SECOND, Host, Network, founded


def restart(network: Network, host: Host, *, is_old: bool = False) -> None:
    """Restart a node with the new release or the old one, and give the cluster no time."""
    if host.slot not in network.down:
        network.crash(host)
    network.old = network.old | {host.slot} if is_old else network.old - {host.slot}
    network.start(host)


def all_but_one_upgraded(node_kind: Program) -> tuple[Network, Host]:
    """Return a cluster with an upgraded leader, and its only old node."""
    network = founded(node_kind, old=(0, 1, 2))
    for host in network.hosts[:2]:
        restart(network, host)
        network.run(3 * SECOND)
    make_leader(network, network.hosts[0])
    return network, network.hosts[2]


def make_leader(network: Network, host: Host) -> None:
    if (leader := network.leader()) is not host:
        assert leader.node.transfer(host.slot, network.now)
        leader.turn()
        network.run(SECOND)
    assert network.leader() is host
