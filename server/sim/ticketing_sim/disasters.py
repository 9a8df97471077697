"""Checks that no key gets two holders when a cluster loses all its disks, or a majority of them.

A single server first loses only its last write.

A disaster comes last in a run, because it ends the cluster's history. In each one, a client that
is suspended holds a key which the new cluster has never heard of, and another client asks for it.
"""

from copy import deepcopy
from itertools import count

from ticketing._core.records import HeldTicket
from ticketing_server.cluster import founding, snapshot_file
from ticketing_server.raft.configuration import CLUSTER_ID_BYTES, Configuration
from ticketing_server.storage.records import MAGIC
from ticketing_server.storage.store import Store
from ticketing_server.storage.wal import PREFIX

from ticketing_sim.client import Call
from ticketing_sim.cluster_host import ClusterHost
from ticketing_sim.program import SIZES
from ticketing_sim.raft_checks import Durable
from ticketing_sim.schedule import MS, SECOND, Broken
from ticketing_sim.trials import PROMPT_NS, RECOVERY_NS, Trials

_LEASE_MS = 6_000
_KNOWN_LEASE_S = 600.0
_KEY = b"forgotten"
_TOKENS_PER_MS_BITS = 20
_STEPS_OF_A_START = 60
"""A little more than the disk operations of a start that cuts the log and stores a pause."""


class Disasters(Trials):
    """Runs the disaster that the seed selects."""

    def run(self) -> None:
        """Run one disaster. Raise `Broken` if the cluster that follows is unsafe or stuck."""
        self.random = self.world.stream("disasters")
        for host in self.cluster.hosts:
            host.writer.is_hung, host.writer.slow_ns = False, 0
        self._repair("before the disaster")
        if self.cluster.size == 1:
            self._last_write_damaged()
        if self.cluster.size == 1 or self.random.random() < 0.4:
            self._all_empty()
        else:
            self._majority_lost()

    def _last_write_damaged(self) -> None:
        """A single server cuts a grant off its log, and then fails again and again."""
        cluster, (host,) = self.cluster, self.cluster.hosts
        directory = host.directory
        known = self._acquire(b"known", RECOVERY_NS, _KNOWN_LEASE_S)
        holder = self.client
        holder.suspend()
        self._connect("before the damage", [host])
        token = self._hold_and_sleep().token
        self._stop([host])
        segment = max(name for name in directory.list() if name.startswith(PREFIX))
        data = directory.read(segment)
        # Damage before the last write would make the server refuse its disk.
        if data.rfind(_KEY) > data.rfind(MAGIC):
            self.world.count("disaster: last write damaged")
            directory.flip(segment, data.rfind(_KEY), 0)
            cluster.begin_history()
            host.begin_history()
            restored = Store.open(deepcopy(directory), count(1), SIZES).restored
            host.history.raft_checks.durable[host.node_id] = Durable(restored.hard_state)
            host.clock.jump(max(0, (token >> _TOKENS_PER_MS_BITS) + 1 - host.clock.wall_ms()))
        host.restart_grace_ms = _LEASE_MS
        for _ in range(self.random.randrange(5)):
            if self.random.random() < 0.3:
                directory.free_bytes = self.random.randrange(2 * SIZES.first)
            else:
                directory.crash_within(_STEPS_OF_A_START)
            if host.start():
                directory.crash_at = directory.free_bytes = None
                self._wait(self.random.randrange(SECOND))
                self.world.count("power lost during the pause after a cut log")
                self._stop([host])
            directory.crash_at = directory.free_bytes = None
        self._start([host])
        holder.resume()
        self.client = holder
        self._extend(known)
        self._release(known, PROMPT_NS)
        self._take_over([host], RECOVERY_NS, "after the damage")

    def _all_empty(self) -> None:
        """Every node comes back with an empty disk, and at least one has a restart grace."""
        self.world.count("disaster: all disks empty")
        cluster, hosts = self.cluster, self.cluster.hosts
        self._hold_and_sleep()
        highest_ms = cluster.ledger.table.next_token >> _TOKENS_PER_MS_BITS
        self._stop(hosts)
        cluster.begin_history()
        for host in hosts:
            host.wipe()
            # With nothing left, only the clocks keep the tokens rising.
            host.clock.jump(max(0, highest_ms + 1 - host.clock.wall_ms()))
        for host in self.random.sample(hosts, self.random.randint(1, len(hosts))):
            host.restart_grace_ms = _LEASE_MS
        self._start(hosts)
        for _ in range(self.random.randrange(4)):
            self._wait(self.random.randrange(300 * MS))
            if (host := self.random.choice(hosts)).is_alive:
                self.world.count("power lost during a paused founding")
                host.crash(is_power=True)
                cluster.restart_later(host)
        self._take_over(hosts, RECOVERY_NS)
        self._until(self._is_whole, RECOVERY_NS, "all nodes are ready")

        again = self.random.choice(hosts)
        self._stop([again])
        if len(hosts) > 1:
            again.wipe()
        again.restart_grace_ms = 10 * RECOVERY_NS // MS
        self._start([again])
        self._until(self._is_whole, RECOVERY_NS, f"{again.name} is back")
        self._cycle(PROMPT_NS)

    def _majority_lost(self) -> None:
        """A node that lacks the latest grant is recovered, and then the other nodes return."""
        cluster = self.cluster
        survivor, *lost = self.random.sample(cluster.hosts, cluster.size)
        way = self.random.choice(("unused", "granted", "granted", "extended", "joined"))
        if way == "extended":
            known = self._acquire(b"known", RECOVERY_NS, _KNOWN_LEASE_S)
            holder = self.client
            self._until(self._is_whole, RECOVERY_NS, "every node has the ticket")
            holder.suspend()
            self._connect("before the loss", cluster.hosts)
        self._stop(cluster.hosts)
        for host in lost:
            host.clock.jump(self.random.choice((0, 3_600_000)))
        self._start(lost)
        token = self._hold_and_sleep().token
        self._stop(lost)
        old_history = cluster.history
        self._recover(survivor, None, token)
        if way == "unused":
            self.world.count("disaster: the successor gives way")
            self._start(lost)
            self._until(lambda: not survivor.is_alive, PROMPT_NS, "the successor gives way")
            self._expect_stopped([survivor])
            cluster.history = old_history
            self._take_over(lost, RECOVERY_NS)
            return

        if way == "extended":
            self.world.count("disaster: the successor only extends")
            holder.resume()
            self.client = holder
            self._extend(known)
            self._expect_ousted(lost, [survivor], is_paused=True)
            return
        if way == "joined":
            self.world.count("disaster: the successor only grows")
            self._expect_ousted(lost, [survivor, self._join(lost.pop())], is_paused=True)
            return

        grace_ms = self.random.choice((0, _LEASE_MS))
        self.world.count(f"disaster: pause {'shortened' if grace_ms else 'ended'}")
        self._wait((_LEASE_MS - grace_ms) * MS)
        self._stop([survivor])
        self._recover(survivor, grace_ms, 0)
        successors = [survivor]
        if len(lost) > 2 and self.random.random() < 0.5:
            successors.append(self._join(lost.pop()))
        # A slow disk lets the power fail between the first grant and the note of it.
        survivor.writer.slow_ns = self.random.choice((0, 200 * MS))
        self._connect("after the disaster", successors)
        self._acquire(_KEY, grace_ms * MS + PROMPT_NS)
        if self.random.random() < 0.6:
            self.world.count("power lost after the successor's first grant")
            self._stop(successors)
            self._start(successors)
        self._expect_ousted(lost, successors)

    def _join(self, host: ClusterHost) -> ClusterHost:
        host.wipe()
        self._start([host])
        self._until(lambda: host.node.is_ready, RECOVERY_NS, "an empty node joins")
        return host

    def _extend(self, ticket: HeldTicket) -> None:
        def ask(call: Call, now_ns: int) -> None:
            self.client.core.extend(ticket, _KNOWN_LEASE_S, call, now_ns)

        self._call(f"extend {ticket.token}", ask, RECOVERY_NS)

    def _expect_stopped(self, hosts: list[ClusterHost]) -> None:
        """A supervisor starts the nodes again, perhaps while the other cluster is out of reach."""
        for host in hosts:
            if host.start():
                raise Broken(f"{host.name} has stopped for another cluster, but starts again")

    def _expect_ousted(
        self, lost: list[ClusterHost], successors: list[ClusterHost], *, is_paused: bool = False
    ) -> None:
        self._start(lost)
        self._until(
            lambda: not all(h.is_alive for h in successors) or not any(h.is_alive for h in lost),
            PROMPT_NS,
            "the nodes of the replaced cluster stop",
        )
        if not all(host.is_alive for host in successors):
            raise Broken("a successor that is in use gives way to the old cluster")
        self._expect_stopped(lost)
        successors[0].writer.slow_ns = 0
        for host in lost:
            host.wipe()
        self._start(lost)
        self._until(self._is_whole, RECOVERY_NS, "the old machines have joined")
        if not is_paused:
            self._cycle(PROMPT_NS)

    # Steps

    def _hold_and_sleep(self) -> HeldTicket:
        ticket = self._acquire(_KEY, RECOVERY_NS, _LEASE_MS / 1_000)
        self.client.suspend()
        return ticket

    def _take_over(
        self, hosts: list[ClusterHost], within_ns: int, name: str = "after the disaster"
    ) -> None:
        """Get the forgotten key. `Beliefs` fails if that is too early, or the token too low."""
        self._connect(name, hosts)
        self._release(self._acquire(_KEY, within_ns), RECOVERY_NS)

    def _stop(self, hosts: list[ClusterHost]) -> None:
        for host in hosts:
            self.cluster.stays_down.add(host.slot)
            host.crash(is_power=True)

    def _start(self, hosts: list[ClusterHost]) -> None:
        for host in hosts:
            self.cluster.stays_down.discard(host.slot)
            self.cluster.start(host)

    def _recover(self, host: ClusterHost, grace_ms: int | None, tokens_above: int) -> None:
        """Do what `ticketing-admin recover` does, and start the node."""
        opened = Store.open(host.directory, count(1), SIZES)
        _, before, entries = opened.restored
        last = entries[-1].index if entries else before.index if before else 0
        file, _ = snapshot_file.make(opened.snapshot_file, entries, last)
        meta, replica = snapshot_file.read(file)
        if grace_ms is None:
            grace_ms = founding.safe_pause_ms(replica)
        founding.set_pause(replica, grace_ms)
        founding.raise_tokens(replica, tokens_above)
        cluster_id = self.random.randbytes(CLUSTER_ID_BYTES)
        alone = Configuration(cluster_id, ((host.slot, host.node_id),), self.cluster.size)
        founding.write_start(opened, meta, replica, alone, replaces=True)
        self.cluster.begin_history()
        host.begin_history()
        hard_state = Store.open(host.directory, count(1), SIZES).restored.hard_state
        host.history.raft_checks.durable[host.node_id] = Durable(hard_state, meta.index)
        self._start([host])
        self._wait(SECOND)
