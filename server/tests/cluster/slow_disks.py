"""Gives the nodes of an in-memory cluster disks whose syncs take simulated time."""

from tests.cluster.node_network import MS, Host, Network
from tests.dispatcher.dispatcher_driver import Peered

STEP_NS = 50 * MS


class SlowDisks:
    """Runs a network in which each sync takes as long as `sync_ns` says for its slot."""

    def __init__(self, network: Network, *sync_ms: int) -> None:
        self.network = network
        self.sync_ns = [ms * MS for ms in sync_ms]
        self._syncing: dict[int, tuple[int, int]] = {}
        """For each slot, when its current sync ends and how many writes it covers."""
        for host in network.hosts:
            host.syncs = not self.sync_ns[host.slot]

    def run(self, duration_ns: int) -> None:
        network = self.network
        for _ in range(duration_ns // STEP_NS):
            for host in network.hosts:
                if host.slot not in network.down:
                    self._write(host)
            network.run(STEP_NS)

    def _write(self, host: Host) -> None:
        now_ns, syncing = self.network.now, self._syncing
        if host.slot in syncing and syncing[host.slot][0] <= now_ns:
            host.sync(syncing.pop(host.slot)[1])
        if host.unsynced and host.slot not in syncing:
            syncing[host.slot] = (now_ns + self.sync_ns[host.slot], len(host.unsynced))

    def grants(self, host: Host, peered: Peered, request_id: int, within_ns: int) -> bool:
        """Return whether a request for a new key is granted in time."""
        key = b"key %d" % request_id
        host.request(peered, "acquire", request_id=request_id, wait_ms=0, lease_ms=600_000, key=key)
        for _ in range(within_ns // STEP_NS):
            self.run(STEP_NS)
            if frames := peered.take():
                return [name for name, _ in frames] == ["granted"]
        return False

    def elects(self, within_ns: int) -> bool:
        """Return whether some running node commits an entry of its own as leader in time."""
        for _ in range(within_ns // STEP_NS):
            self.run(STEP_NS)
            for host in self.network.hosts:
                raft = host.node.raft
                is_leader = raft.role == "leader" and host.slot not in self.network.down
                if is_leader and raft.log.term(raft.commit) == raft.term:
                    return True
        return False
