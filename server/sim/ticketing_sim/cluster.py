"""Simulates a cluster's nodes and their connections, and checks that the nodes agree."""

from collections.abc import Iterator
from contextlib import contextmanager
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from ticketing_server.peers import frames
from ticketing_server.peers.messages import Found, PeerHello, versions_fit
from ticketing_server.peers.round_trips import RoundTrip, recent_to_majority
from ticketing_server.protocol.limits import TABLE_VERSION, Limits
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.messages import InstallSnapshot, Message
from ticketing_server.raft.saves import Save
from ticketing_server.raft.state import LEADER

from ticketing_sim.cluster_host import ClusterHost
from ticketing_sim.ledger import History, Ledger
from ticketing_sim.raft_checks import RaftChecks
from ticketing_sim.schedule import MS, Broken
from ticketing_sim.table_view import DETACHED

if TYPE_CHECKING:
    from ticketing_sim.world import World

_LINK_TICK_NS = 100 * MS
_ECHO_NS = 500 * MS
_BROKEN_NS = 50 * MS
_CHUNK_NS = 500 * MS
_RESTART_NS = 300 * MS
_EVENTS_BETWEEN_COMPARISONS = 1_000
_AIMED_STEPS = 6
"""An aimed crash comes within this many disk operations, unless the write is over by then."""
_GIVES_UP = 0.1
"""The probability that a connection is dropped while its network path is blocked.

The simulator makes this random choice each time it checks the connection.
"""


class _PeerConnection(NamedTuple):
    """A connection between two running nodes, and the hello messages they exchanged."""

    lives: tuple[int, int]
    hellos: tuple[PeerHello, PeerHello]


class Cluster:
    """A simulated cluster: its nodes, their connections and the cluster-wide checks."""

    def __init__(self, world: World, size: int, random: Random) -> None:
        self.world = world
        self.size = size
        self.random = random
        self._aim = world.stream("aimed crashes")
        self.history: History
        self.begin_history()
        self.began_old = world.is_plain or world.stream("releases").random() < 0.6
        self.releases = dict.fromkeys(range(size), 1 if self.began_old else TABLE_VERSION)
        """The highest table version that the node in each slot supports from its next start."""
        self.ahead = dict.fromkeys(range(size), 0)
        """How many more versions each node announces, as a future release would."""
        self.upgraded: set[int] = set()
        """The ids of the nodes that have been started with the highest table version."""
        self.stays_down: set[int] = set()
        """The slot numbers of the nodes that must not be restarted."""
        self.broken: list[ClusterHost] = []
        """Nodes that are left down, slow or disconnected at the end of the run."""
        self.hosts = [self._make_host(slot) for slot in range(size)]
        self._links: dict[tuple[int, int], _PeerConnection] = {}
        self.snapshot_ns = 0
        """How long a snapshot takes to arrive in chunks, or 0 if it arrives in one piece."""
        self._uploads: dict[tuple[int, int], InstallSnapshot] = {}
        self._compared_at = 0
        self._round_trips: list[dict[str, RoundTrip]] = [{} for _ in range(size)]
        for host in self.hosts:
            self.world.schedule.after(random.randrange(100 * MS), "start", self.start, host)
        self._tick()
        self._measure()

    def begin_history(self) -> None:
        """Expect a new cluster id. A node moves to the new history when it is wiped."""
        ledger = Ledger(self.world.count, self.world.beliefs)
        self.history = History(ledger, RaftChecks(self.world.lease_failed))

    @property
    def ledger(self) -> Ledger:
        """The ledger of the current history."""
        return self.history.ledger

    def draw_limits(self) -> Limits:
        """Return random limits for one node."""
        random = self.random
        return Limits(
            reattach_grace_ms=random.choice((500, 2_000, 5_000)),
            keepalive_s=1,
            waiters_per_key=random.choice((5, 100, 100)),
            waiters=random.choice((8, 1_000, 1_000)),
            max_lease_ms=random.choice((2_500, 60_000, 60_000)),
            held_keys=random.choice((4, 1_000, 1_000)),
            unsent_bytes=random.choice((64, 1 << 20)),
        )

    def draw_grace_ms(self) -> int:
        """Return a random failover grace period for one node, in milliseconds."""
        return self.random.choice((300, 1_000, 3_000))

    def _make_host(self, slot: int) -> ClusterHost:
        world = self.world
        clock = world.new_clock(f"n{slot}")
        random = world.stream(f"n{slot}")
        return ClusterHost(self, slot, clock, random, self.draw_limits(), self.draw_grace_ms())

    # Cluster state

    def by_id(self, node_id: int) -> ClusterHost | None:
        """Return the node that currently has this id, or None."""
        return next((host for host in self.hosts if host.node_id == node_id), None)

    def leader(self) -> ClusterHost | None:
        """Return the running leader with the highest term, or None."""
        leading = [h for h in self.hosts if h.is_alive and h.node.raft.role == LEADER]
        return max(leading, key=lambda host: host.node.raft.term, default=None)

    def configuration(self) -> Configuration:
        """Return the cluster configuration from the most up-to-date running node."""
        running = [host for host in self.hosts if host.is_alive]
        newest = max(running, key=lambda host: host.node.raft.applied, default=None)
        return Configuration() if newest is None else newest.node.raft.configuration

    def can_lose_a_disk(self) -> bool:
        """Return whether the cluster can tolerate losing a disk.

        This is true only if all nodes are voters and a majority of them are running. A voter
        whose disk has never stored an entry is as good as lost once the others have dropped the
        cluster's first entry: it doesn't vote, and only a leader could fill its log.
        """
        voters = {host.node_id for host in self.hosts if host.node_id and not host.is_damaged}
        running = [host.node.raft for host in self.hosts if host.is_alive]
        if len(running) <= self.size // 2 or not len(voters) == self.size > 1:
            return False
        if any(raft.configuration.voters != voters for raft in running):
            return False
        disks = [host.history.raft_checks.durable[host.node_id] for host in self.hosts]
        has_empty_disk = not all(disk.terms or disk.snapshot_index for disk in disks)
        return not (has_empty_disk and any(disk.snapshot_index > 1 for disk in disks))

    # Starting and stopping

    def start(self, host: ClusterHost) -> None:
        """Start a node, retrying after a delay if it fails to start."""
        if host.is_alive or host.slot in self.stays_down:
            return
        self.world.network.power(host.name, is_on=True)
        if host.start():
            return
        if host.refused:
            self.world.count("start refused")
            if not host.is_damaged and not host.is_reverted:
                raise Broken(f"{host.name} refuses to start: {host.refused}")
            host.wipe()
        self.restart_later(host)

    def restart_later(self, host: ClusterHost) -> None:
        """Start a node after a delay."""
        self.world.schedule.after(_RESTART_NS, "restart", self.start, host)

    def upgrade(self, host: ClusterHost) -> None:
        """Stop a node, and give it the new release for its next start."""
        self.world.count("node upgraded")
        self.releases[host.slot] = TABLE_VERSION
        if host.is_alive:
            host.crash(is_power=False)

    def stopped(self, host: ClusterHost, reason: str) -> None:
        """Restart a node that has shut itself down.

        If the node was removed from the cluster, wipe its disk first. If it has met another
        cluster, leave the restart to the disaster.
        """
        if "belongs to cluster" in reason:
            self.stays_down.add(host.slot)
        if "removed" in reason:
            host.wipe()
        self.restart_later(host)

    @contextmanager
    def aiming_at_new_terms(self, host: ClusterHost, saves: list[Save]) -> Iterator[None]:
        """Sometimes cut the power while a node writes a new term together with its entries.

        Such writes are so rare that random crashes would hardly ever hit one.
        """
        directory = host.directory
        term = host.history.raft_checks.durable[host.node_id].hard_state.term
        is_new = any(save.entries and save.entries[-1].term > term for save in saves)
        if not is_new or self.world.is_winding_down or directory.crash_at is not None:
            yield
            return
        self.world.count("write of a new term with entries")
        directory.crash_at = directory.steps + self._aim.randint(1, _AIMED_STEPS)
        try:
            yield
        finally:
            directory.crash_at = None

    def gone(self, host: ClusterHost) -> None:
        """Close a node's connections after its process exits."""
        for other in self.hosts:
            if other is not host:
                self._break(host, other)

    # Connections

    def _tick(self) -> None:
        hosts = self.hosts
        for place, one in enumerate(hosts):
            for other in hosts[place + 1 :]:
                if one.is_alive and other.is_alive:
                    self._look_after(one, other)
        for host in hosts:
            host.writer.prepare()
        self.world.schedule.after(_LINK_TICK_NS, "links", self._tick)

    def _measure(self) -> None:
        """Tell each node its round trip to a majority, and its peers' checksums."""
        distance_ns = self.world.network.distance_ns
        for host, peers in zip(self.hosts, self._round_trips, strict=True):
            for other in self.hosts:
                path = (host.name, other.name)
                if self._is_linked(host, other):
                    took_ns = distance_ns.get(path, 0) + distance_ns.get(path[::-1], 0)
                    peers.setdefault(other.name, RoundTrip()).add(took_ns)
                    host.compare_with(other)
                else:
                    peers.pop(other.name, None)
            if peers and host.is_alive and not host.is_suspended:
                host.node.measured(recent_to_majority(peers.values(), self.size))
        self.world.schedule.after(_ECHO_NS, "echoes", self._measure)

    def _look_after(self, one: ClusterHost, other: ClusterHost) -> None:
        network = self.world.network
        is_open = network.is_open(one.name, other.name) and network.is_open(other.name, one.name)
        link = self._links.get((one.slot, other.slot))
        if link is not None and not is_open and self.random.random() < _GIVES_UP:
            self._break(one, other)
        elif is_open and not one.is_suspended and not other.is_suspended:
            hellos = (one.hello(), other.hello())
            lives = (one.life, other.life)
            if not versions_fit(hellos[0].versions, hellos[1].versions):
                self._refuse(one, other)
            elif len({hello.cluster_id for hello in hellos} - {b""}) > 1:
                self._meet(one, hellos[1])
                self._meet(other, hellos[0])
            elif link is None or link != (lives, hellos):
                self._links[one.slot, other.slot] = _PeerConnection(lives, hellos)
                one.later(MS, "peer up", self._up, one, hellos[1])
                other.later(MS, "peer up", self._up, other, hellos[0])

    def _refuse(self, one: ClusterHost, other: ClusterHost) -> None:
        """Keep an old node from a newer one. After the faults, an operator upgrades it."""
        self.world.count("old node refused")
        self._break(one, other)
        if self.world.is_winding_down:
            old = min(one, other, key=lambda host: host.node.table_versions)
            self.upgrade(old)
            self.restart_later(old)

    def _meet(self, host: ClusterHost, hello: PeerHello) -> None:
        """Let a node meet one of another cluster."""
        host.begin_turn()
        host.node.met_other_cluster(hello)

    def _up(self, host: ClusterHost, hello: PeerHello) -> None:
        host.begin_turn()
        host.node.peer_up(hello, host.clock.now_ns())

    def _break(self, one: ClusterHost, other: ClusterHost) -> None:
        pair = (min(one.slot, other.slot), max(one.slot, other.slot))
        if self._links.pop(pair, None) is None:
            return
        for host, peer in ((one, other), (other, one)):
            if host.is_alive:
                host.later(MS, "peer down", self._down, host, peer.node_id)

    def _down(self, host: ClusterHost, node_id: int) -> None:
        host.begin_turn()
        host.node.peer_down(node_id, host.clock.now_ns())

    def send(self, host: ClusterHost, message: Message | Found) -> None:
        """Send a message from `host` to another node, if the two nodes are connected."""
        target = self.by_id(message.to)
        if target is None or not self._is_linked(host, target):
            return
        life, sender, data = target.life, host.node_id, frames.encode(message)
        if self.world.network.is_too_large(host.name, target.name, len(data)):
            return

        def arrive() -> None:
            if target.life == life:
                target.do(target.receive, sender, data)

        kind = type(message).__name__
        self.world.network.send(host.name, target.name, f"{host.name}>{target.name} {kind}", arrive)

    def _is_linked(self, host: ClusterHost, target: ClusterHost) -> bool:
        pair = (min(host.slot, target.slot), max(host.slot, target.slot))
        link = self._links.get(pair)
        return link is not None and link.lives == tuple(self.hosts[slot].life for slot in pair)

    def send_snapshot(self, host: ClusterHost, message: InstallSnapshot, file: bytes) -> None:
        """Send a snapshot from `host` to another node. This takes longer than sending a message."""
        target = self.by_id(message.to)
        network = self.world.network
        is_lost = (
            target is None
            or not self._is_linked(host, target)
            or network.is_too_large(host.name, target.name, len(file))
        )
        if is_lost or self.random.random() < max(network.loss, 0.05):
            self.snapshot_lost(host, message.to)
            return
        assert target is not None
        life = target.life

        def arrive() -> None:
            if not network.is_open(host.name, target.name):
                self.snapshot_lost(host, message.to)
            elif target.life == life:
                target.do(target.receive_snapshot, message, file)

        def trickle(left_ns: int) -> None:
            if self._uploads.get(path) is not message or not self._is_linked(host, target):
                return
            if left_ns <= 0:
                del self._uploads[path]
                arrive()
                return
            target.do(target.node.receiving, host.node_id)
            self.world.schedule.after(_CHUNK_NS, "chunk", trickle, left_ns - _CHUNK_NS)

        path = (host.slot, target.slot)
        if self.snapshot_ns:
            # Each attempt starts from the first byte, and cancels the one before.
            self._uploads[path] = message
            trickle(self.snapshot_ns)
            return
        delay_ns = network.delay(host.name, target.name) + self.random.randrange(200 * MS)
        self.world.schedule.after(delay_ns, f"snapshot {host.name}>{target.name}", arrive)

    def snapshot_lost(self, host: ClusterHost, node_id: int) -> None:
        """Close the connection between two nodes, because a snapshot sent over it was lost."""
        self.world.count("snapshot lost")
        self.disconnect(host, node_id)

    def disconnect(self, host: ClusterHost, node_id: int) -> None:
        """Close the connection between `host` and another node."""
        target = self.by_id(node_id)
        if target is not None and self._is_linked(host, target):
            self._break(host, target)
        else:
            host.later(_BROKEN_NS, "peer down", self._down, host, node_id)

    # Checks

    def check_version(self, host: ClusterHost) -> None:
        """Check that a node's log has a version that the node and all members can apply."""
        lowest, highest = host.node.table_versions
        if lowest > highest:
            raise Broken(f"{host.name} supports table version {highest}, and has got {lowest}")
        if lowest > 1 and (old := host.node.raft.configuration.voters - self.upgraded):
            raise Broken(f"{host.name} has table version {lowest}, but members {old} are old")

    def compare_whole_now_and_then(self, host: ClusterHost) -> None:
        """Compare a node's entire state with the reference table.

        The comparison is skipped if fewer than a thousand events have occurred since the last one.
        """
        events, ledger = self.world.schedule.events, host.history.ledger
        if events - self._compared_at >= _EVENTS_BETWEEN_COMPARISONS and ledger.compare_whole(
            host.name, host.node.replica
        ):
            self._compared_at = events

    def unsettled(self) -> list[str]:
        """List the reasons why the cluster hasn't reached its expected final state.

        These include nodes that haven't caught up, and leftover tickets or waiters.
        """
        leader = self.leader()
        if leader is None:
            return ["no leader"]
        is_open = self.world.network.is_open
        found = []
        last = leader.node.raft.log.last_index
        for host in self.hosts:
            hears = is_open(leader.name, host.name) and is_open(host.name, leader.name)
            if host in self.broken or not hears:
                continue
            raft = host.node.raft if host.is_alive else None
            if raft is None or not raft.is_voter or raft.applied < last:
                said = "down" if raft is None else f"at {raft.applied}, voter: {raft.is_voter}"
                found.append(f"{host.name} is {said}; the leader is at {last}")
        seen = self.ledger.checks.before
        if seen is not None:
            found += [str(ticket) for ticket in seen.tickets.values()]
            found += [str(w) for w in seen.waiters.values() if w.state != DETACHED]
        return found

    def describe(self) -> str:
        """Return a one-line description of each node."""
        lines = []
        for host in self.hosts:
            said = f"{host.name} {host.node_id:016x} life {host.life}: "
            if host.is_alive:
                raft = host.node.raft
                said += (
                    f"{raft.role} term {raft.term} log {raft.log.base_index}-{raft.log.last_index}/"
                    f"{raft.log.last_term} commit {raft.commit} applied {raft.applied} voters "
                    f"{[f'{voter:x}' for voter in sorted(raft.configuration.voters)]}"
                )
            else:
                said += f"down, {host.refused or 'not refused'}"
            lines.append(said + (" (stays broken)" if host in self.broken else ""))
        return "\n".join(lines)

    def compare_at_the_end(self) -> None:
        """Compare each node's full state with the reference table."""
        for host in self.hosts:
            if host.is_alive:
                host.history.ledger.compare_whole(host.name, host.node.replica)
