"""Checks that a cluster keeps serving during one lasting fault.

Random faults overlap, so no progress can be demanded while they last. A trial therefore runs after
them, on the state that they have left behind, with everything else repaired.
"""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from ticketing._core.records import HeldTicket
from ticketing._core.urls import Endpoint
from ticketing.errors import TicketingError
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import TABLE_VERSION, Limits

from ticketing_sim.client import Call, SimClient
from ticketing_sim.cluster import Cluster
from ticketing_sim.cluster_host import ClusterHost
from ticketing_sim.host import PORT
from ticketing_sim.schedule import MS, SECOND, Broken

if TYPE_CHECKING:
    from ticketing_sim.world import World

_STEP_NS = 20 * MS
PROMPT_NS = 5 * SECOND
"""The time allowed for anything that needs no election and no slow sync."""
RECOVERY_NS = 30 * SECOND
_LEASE_S = c.CLIENT_LEASE_MS_DEFAULT / 1000


class Trials:
    """Runs the trial that the seed selects."""

    def __init__(self, world: World, cluster: Cluster) -> None:
        self.world = world
        self.cluster = cluster
        self.random = world.stream("trials")
        self.client: SimClient

    def run(self) -> None:
        """Run one trial. Raise `Broken` if the cluster doesn't make progress."""
        self._repair("trial")
        trials = [self._slow_disks]
        if self.cluster.size > 1:
            trials += [self._slow_disks, self._hung_disk, self._reverted, self._reverted]
        self.random.choice(trials)()
        self.client.crash()

    def _repair(self, name: str) -> None:
        """Restart every node with the default limits, and replace all clients with a new one."""
        world, cluster = self.world, self.cluster
        for client in world.living_clients():
            client.crash()
        world.network.unblock_all()
        world.network.slow.clear()
        world.network.delay_ns = 2 * MS
        cluster.stays_down.clear()
        cluster.broken = []
        for host in cluster.hosts:
            host.limits, host.writer.sync_ns = Limits(keepalive_s=1), 2 * MS
            host.failover_grace_ms = 300
            if not world.is_plain:
                cluster.releases[host.slot] = TABLE_VERSION
            if host.is_alive:
                host.crash(is_power=False)
            cluster.start(host)
        self._until(self._is_whole, RECOVERY_NS, "all nodes are ready")
        self._connect(name, cluster.hosts)

    def _connect(self, name: str, hosts: list[ClusterHost]) -> None:
        """Make the following calls with a new client."""
        world = self.world
        endpoints = [Endpoint(host.name, PORT) for host in hosts]
        clock = world.new_clock(name)
        self.client = SimClient(
            world, name, clock, world.stream(name), endpoints, c.CLIENT_REPLY_TIMEOUT_MS
        )

    # Trials

    def _slow_disks(self) -> None:
        """All disks are slow. The leader stays, and so does a ticket with the default lease."""
        self.world.count("trial: slow disks")
        held = self._acquire(b"held", PROMPT_NS)
        # A leader whose write is slowed after the others have finished theirs rightly steps down.
        raft = self._leader().node.raft
        self._until(
            lambda: raft.stable_index == raft.log.last_index, PROMPT_NS, "the leader has synced"
        )
        slow_ns = self.random.choice((600, 1_100, 2_000)) * MS
        for host in self.cluster.hosts:
            host.writer.slow_ns = slow_ns
        term = self._leader().node.raft.term
        for _ in range(2):
            # A request may have to wait for two earlier writes, and for the record of a snapshot.
            self._cycle(4 * slow_ns + SECOND)
            self._wait(self.random.randrange(2 * slow_ns))
        if (later := self._leader().node.raft.term) != term:
            raise Broken(f"slow disks took the cluster from term {term} to term {later}")
        if self.cluster.size > 1:
            self._leader().crash(is_power=False)
            self.random.choice(self.cluster.hosts).writer.slow_ns = self.random.choice((0, slow_ns))
            self._cycle(RECOVERY_NS)
        self._release(held, RECOVERY_NS)

    def _hung_disk(self) -> None:
        """The leader's disk hangs for good. Another node takes over."""
        self.world.count("trial: hung disk")
        self._cycle(PROMPT_NS)
        self._leader().writer.is_hung = True
        for _ in range(3):
            self._cycle(PROMPT_NS)

    def _reverted(self) -> None:
        """A follower comes back with an older copy of its disk, and must be replaced."""
        self.world.count("trial: reverted follower")
        leader = self._leader()
        host, other = self.random.sample([h for h in self.cluster.hosts if h is not leader], 2)
        copy, old_id = host.copy_disk(), host.node_id
        self._cycle(PROMPT_NS)
        self._until(self._is_whole, PROMPT_NS, "all nodes have the new entries")
        self._wait(100 * MS)
        host.crash(is_power=True)
        # Reverting voids the node's acknowledgements, so let the leader use them first.
        self._wait(100 * MS)
        host.revert(copy)
        if self.random.random() < 0.5:
            self._compact(leader)
        self.cluster.start(host)
        self._until(lambda: host.node_id != old_id, PROMPT_NS, f"{host.name} gives up its id")
        self._until(self._is_whole, RECOVERY_NS, f"{host.name} is replaced")
        other.crash(is_power=False)
        self._cycle(PROMPT_NS)

    # Steps

    def _compact(self, leader: ClusterHost) -> None:
        """Make the leader drop the entries that a stopped follower lacks."""
        for _ in range(15):
            self._cycle(PROMPT_NS)
        leader.begin_turn()
        leader.node.request_snapshot()
        self._wait(SECOND)

    def _is_whole(self) -> bool:
        leader = self.cluster.leader()
        return leader is not None and all(
            host.is_alive
            and host.node.table_version == self.cluster.releases[host.slot]
            and host.node.is_ready
            and host.node.replica.index == leader.node.raft.log.last_index
            for host in self.cluster.hosts
        )

    def _leader(self) -> ClusterHost:
        leader = self.cluster.leader()
        if leader is None:
            raise Broken(f"the cluster has lost its leader\n{self.cluster.describe()}")
        return leader

    def _cycle(self, within_ns: int) -> None:
        self._release(self._acquire(b"cycled", within_ns), within_ns)

    def _acquire(self, key: bytes, within_ns: int, lease_s: float = _LEASE_S) -> HeldTicket:
        return self._acquire_set([key], within_ns, lease_s)

    def _acquire_set(
        self, keys: Sequence[bytes], within_ns: int, lease_s: float = _LEASE_S
    ) -> HeldTicket:
        def ask(call: Call, now_ns: int) -> object:
            return self.client.core.acquire(
                list(keys),
                lease=lease_s,
                auto_extend=True,
                wait_timeout=None,
                waiter=call,
                now_ns=now_ns,
            )

        ticket: HeldTicket = self._call(f"acquire {keys[0]!r}", ask, within_ns)
        self.client.begin_belief(ticket, is_adopted=False)
        return ticket

    def _release(self, ticket: HeldTicket, within_ns: int) -> None:
        def ask(call: Call, now_ns: int) -> None:
            self.client.core.release(ticket, call, now_ns)

        self._call(f"release {ticket.token}", ask, within_ns)

    def _call(self, name: str, ask: Callable[[Call, int], object], within_ns: int) -> Any:
        results: list[tuple[Any, TicketingError | None]] = []
        ask(
            Call(self.client, name, lambda *ended: results.append(ended)),
            self.client.clock.now_ns(),
        )
        self.client.settle()
        # A release that times out succeeds, so only the core knows whether it was answered.
        core = self.client.core
        self._until(
            lambda: bool(results) and not core.has_pending_cleanup, within_ns, f"{name} is answered"
        )
        ((value, error),) = results
        if error is not None:
            raise Broken(f"no progress: {name} ends with {error!r}")
        return value

    def _until(self, holds: Callable[[], bool], within_ns: int, what: str) -> None:
        end_ns = self.world.schedule.now_ns + within_ns
        while not holds():
            if self.world.schedule.now_ns >= end_ns:
                raise Broken(
                    f"no progress: expected within {within_ns / SECOND:g} s: {what}\n"
                    f"{self.cluster.describe()}"
                )
            self._wait(_STEP_NS)

    def _wait(self, duration_ns: int) -> None:
        self.world.schedule.run(self.world.schedule.now_ns + duration_ns)
