"""Checks that a follower gets its snapshot over a slow link, or if the leader's file is bad."""

from ticketing_server.storage.records import SNAPSHOT_PREFIX

from ticketing_sim.cluster_host import ClusterHost
from ticketing_sim.schedule import SECOND
from ticketing_sim.trials import PROMPT_NS, RECOVERY_NS, Trials

_SLOW_NS = 15 * SECOND
"""Longer than a leader waits for a snapshot of which nothing arrives."""


class Transfers(Trials):
    """Runs the trial of snapshot transfers that the seed selects, if it selects one."""

    def run(self) -> None:
        """Run one trial. Raise `Broken` if a cluster that needs the follower grants nothing."""
        self.random, cluster = self.world.stream("transfers"), self.cluster
        kind = self.random.choice(("slow", "damaged", "deleted", None, None, None))
        if kind is None:
            return
        self.world.count(f"trial: {kind} snapshot")
        self._repair("before the transfer")
        leader = self._leader()
        followers = [host for host in cluster.hosts if host is not leader]
        behind, *spare = self.random.sample(followers, cluster.size // 2 + 1)
        behind.crash(is_power=False)
        self._compact(leader)
        if kind == "slow":
            cluster.snapshot_ns = _SLOW_NS
        else:
            self._spoil(leader, is_deleted=kind == "deleted")
        if self.random.random() < 0.5:
            self._cycle(PROMPT_NS)
        for host in spare:
            host.crash(is_power=False)
        needed = leader.node.replica.index
        cluster.start(behind)
        self._until(
            lambda: behind.node.replica.index >= needed,
            cluster.snapshot_ns + RECOVERY_NS,
            f"{behind.name} gets the snapshot",
        )
        self._cycle(PROMPT_NS)
        cluster.snapshot_ns = 0
        self.client.crash()

    def _spoil(self, host: ClusterHost, *, is_deleted: bool) -> None:
        directory = host.directory
        (name,) = (name for name in directory.list() if name.startswith(SNAPSHOT_PREFIX))
        if is_deleted:
            directory.unlink(name)
            directory.sync_directory()
        else:
            at = self.random.randrange(directory.size(name))
            directory.write_at(name, at, bytes([directory.read(name)[at] ^ 1]))
            directory.sync(name)
