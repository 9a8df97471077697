"""Runs a cluster of local server processes that tests can control individually."""

import json
import shutil
import signal
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from ticketing_server.testing import ServerBroken, free_ports, start_together

from ticketing_conformance.cluster.disk import SmallDisk
from ticketing_conformance.cluster.history import Mark
from ticketing_conformance.cluster.network import Network
from ticketing_conformance.peers.real_server import RealServer, total
from ticketing_conformance.time_scale import TIME_SCALE

POLL_SECONDS = 0.02
LEADER_SECONDS = 20.0 * TIME_SCALE
TRANSFER_AGAIN_SECONDS = 1.0
NATIVE, PYTHON = KINDS = ("native", "python")
"""The kinds of node: ticketingd, and the Python server with either lock table."""
CLUSTER_SECRET = "cluster-secret-of-the-harness"
# These ports are always free, because each network namespace has its own set of ports.
PEER_PORT, CLIENT_PORT, V3_PORT, HTTP_PORT = 7000, 5225, 5226, 5228


@dataclass(frozen=True)
class View:
    """The state that a node reports in its metrics."""

    is_leader: bool
    has_leader: bool
    term: int
    applied: int
    commit: int
    voters: int
    is_voter: bool
    kind: str = PYTHON


@dataclass(frozen=True)
class Plan:
    """The cluster configuration."""

    slots: int = 3
    flags: tuple[str, ...] = ()
    """Command-line flags for all nodes."""
    flags_of: Mapping[int, tuple[str, ...]] = field(default_factory=dict)
    """Additional per-node flags, keyed by slot. These override the shared `flags`."""
    environment: Mapping[str, str] = field(default_factory=dict)
    listen_v3: bool = False
    network: bool = False
    """Whether each node has its own network namespace."""
    disks: Mapping[int, int] = field(default_factory=dict)
    """Maps the slot of each node that has a size-limited disk to the disk's size in MiB."""
    program: tuple[str, ...] = ()
    """The command that starts a node. If empty, the installed server is used."""
    program_of: Mapping[int, tuple[str, ...]] = field(default_factory=dict)
    """The commands of single nodes, keyed by slot. These override `program`."""
    leader: str = ""
    """If set, the cluster must have both kinds of node, and `wait_whole` makes this kind lead."""

    def mixed(self, daemon: tuple[str, ...], leader: str) -> Plan:
        """Return this plan with both kinds of node. `daemon` is the command of ticketingd.

        The leader's kind is in the minority, so every commit needs a node of the other kind.
        """
        first, others = (daemon, ()) if leader == NATIVE else ((), daemon)
        minority = dict.fromkeys(range(self.slots // 2), first)
        return replace(self, program=others, program_of=minority, leader=leader)


def now_ns() -> int:
    """Return the current time in nanoseconds.

    This reads the same clock that clients use to track when their tickets expire.
    """
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


class Cluster:
    """A running cluster. Not thread-safe. `close` kills the nodes and deletes their files."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.slots = range(plan.slots)
        self.marks: list[Mark] = []
        """The times at which nodes were killed, stopped or suspended."""
        self._folder = Path(tempfile.mkdtemp(prefix="ticketing-cluster-"))
        self._servers: dict[int, RealServer] = {}
        self._frozen: set[int] = set()
        self.disks: dict[int, SmallDisk] = {}
        self.network: Network | None = None
        try:
            self.network = Network(plan.slots) if plan.network else None
            self._lay_out()
            self._servers = {slot: self._node(slot) for slot in self.slots}
            start_together(self._servers.values())
        except BaseException:
            self.close()
            raise

    def _lay_out(self) -> None:
        """Assign each node's addresses and create any size-limited disks."""
        if self.network is not None:
            hosts = self.network.addresses
            self._peers = [f"{host}:{PEER_PORT}" for host in hosts]
            self.clients = [f"{host}:{CLIENT_PORT}" for host in hosts]
            self.v3 = [f"{host}:{V3_PORT}" for host in hosts]
            self._http = [f"{host}:{HTTP_PORT}" for host in hosts]
        else:
            ports = [f"127.0.0.1:{port}" for port in free_ports(4 * self.plan.slots)]
            self._peers, self.clients, self.v3, self._http = (ports[part::4] for part in range(4))
        for slot, mebibytes in self.plan.disks.items():
            self.disks[slot] = SmallDisk(self._folder / f"disk-{slot}", mebibytes)

    def directory(self, slot: int) -> Path:
        """Return a node's data directory."""
        disk = self.disks.get(slot)
        return (disk.path if disk else self._folder) / f"data-{slot}"

    def _admin(self, slot: int) -> str:
        # A Unix socket needs no secret, and can be reached from outside a network namespace.
        return f"unix:{self._folder / f'admin-{slot}'}"

    def _flags(self, slot: int, own: tuple[str, ...]) -> list[str]:
        members = ",".join(
            f"{peer}/{client}" for peer, client in zip(self._peers, self.clients, strict=True)
        )
        changed = {flag.partition("=")[0] for flag in own}
        common = [flag for flag in self.plan.flags if flag.partition("=")[0] not in changed]
        return [
            f"--data-dir={self.directory(slot)}",
            f"--slot={slot}",
            f"--cluster={members}",
            *([f"--listen-v3={self.v3[slot]}"] if self.plan.listen_v3 else []),
            *([f"--admin-listen={self._admin(slot)}"] if self.plan.leader else []),
            *common,
            *own,
        ]

    def _node(self, slot: int) -> RealServer:
        flags = self._flags(slot, self.plan.flags_of.get(slot, ()))
        environment = {"TICKETING_CLUSTER_SECRET": CLUSTER_SECRET, **self.plan.environment}
        if self.network is not None:
            environment["TICKETING_ALLOW_PLAINTEXT"] = "on"
        command = self._command(slot, self.plan.program_of.get(slot, self.plan.program))
        return RealServer(
            flags, environment, command, listen=self.clients[slot], http_listen=self._http[slot]
        )

    def _command(self, slot: int, program: tuple[str, ...]) -> list[str]:
        inside = self.network.inside(slot) if self.network else []
        return [*inside, *(program or RealServer.command())]

    @property
    def url(self) -> str:
        """The URL that clients connect to. It lists every node's address in slot order."""
        tls = any(flag.startswith("--tls-cert=") for flag in self.plan.flags)
        return f"ticketing{'s' if tls else ''}://{','.join(self.clients)}"

    def server(self, slot: int) -> RealServer:
        """Return a node's server process."""
        return self._servers[slot]

    # Controlling nodes

    def kill(self, slot: int) -> None:
        """Kill a node."""
        self._mark()
        self._servers[slot].kill()
        self._frozen.discard(slot)

    def stop(self, slot: int) -> int:
        """Shut a node down gracefully and return its exit code."""
        self._mark()
        return self._servers[slot].terminate()

    def again(self, slot: int, program: tuple[str, ...] | None = None) -> None:
        """Restart a node that was stopped or killed. The node keeps its files.

        If `program` is given, the node runs it from now on. It has the form of `Plan.program`.
        """
        if program is not None:
            self._servers[slot].program = self._command(slot, program)
        self._servers[slot].start()

    def change(self, slot: int, own: tuple[str, ...]) -> None:
        """Replace a node's additional flags. The change takes effect when the node next starts."""
        self._servers[slot].arguments = self._flags(slot, own)

    def wipe(self, slot: int) -> None:
        """Delete all of a stopped node's files."""
        shutil.rmtree(self.directory(slot), ignore_errors=True)

    def freeze(self, slot: int) -> None:
        """Suspend a node."""
        self._mark()
        self._servers[slot].send_signal(signal.SIGSTOP)
        self._frozen.add(slot)

    def thaw(self, slot: int) -> None:
        """Resume a suspended node."""
        self._servers[slot].send_signal(signal.SIGCONT)
        self._frozen.discard(slot)

    def _mark(self) -> None:
        self.marks.append(Mark(now_ns(), time.time_ns() // 1_000_000))

    # Checking nodes

    def view(self, slot: int) -> View | None:
        """Return a node's state, or None if the node doesn't respond."""
        if slot in self._frozen or not self._servers[slot].alive:
            return None
        try:
            found = self._servers[slot].metrics()
        except OSError:
            return None
        return View(
            is_leader=total(found, "ticketing_raft_is_leader") == 1,
            has_leader=total(found, "ticketing_raft_has_leader") == 1,
            term=total(found, "ticketing_raft_term"),
            applied=total(found, "ticketing_raft_applied_index"),
            commit=total(found, "ticketing_raft_commit_index"),
            voters=total(found, "ticketing_raft_voters"),
            is_voter=total(found, "ticketing_raft_is_voter") == 1,
            kind=NATIVE if total(found, "ticketing_build_info", '"ticketingd"') else PYTHON,
        )

    def state(self, slot: int) -> tuple[int, str]:
        """Return the index of the last log entry that a node applied, and the node's checksum.

        Nodes that have applied the same entries must have the same checksum.
        """
        try:
            page = json.loads(self._servers[slot].get("/status"))
        except OSError as error:
            raise ServerBroken(
                f"can't read the status of slot {slot}: {error}{self.tail()}"
            ) from None
        node = page["node"]
        return int(node["applied"]), str(node["checksum"])

    def views(self) -> dict[int, View]:
        """Return the state of every node that responds."""
        found = {slot: self.view(slot) for slot in self.slots}
        return {slot: view for slot, view in found.items() if view is not None}

    def leader(self, seconds: float = LEADER_SECONDS) -> int:
        """Wait until the cluster has a leader, and return the leader's slot."""
        return self.wait(leader_of, seconds, "the cluster has no leader")

    def wait_whole(self, seconds: float = LEADER_SECONDS) -> None:
        """Wait until every node is a voter, knows who the leader is, and has caught up.

        If the plan names the leader's kind, also move the lead to a node of that kind.
        """
        deadline = time.monotonic() + seconds
        views = self._wait_caught_up(seconds)
        if not self.plan.leader:
            return
        if {view.kind for view in views.values()} != set(KINDS):
            raise ServerBroken(f"the cluster doesn't have both kinds of node: {views}")
        # Only mixed clusters need gRPC, which takes a while to import.
        from ticketing_conformance.cluster.leading import transfer

        wanted = [slot for slot, view in views.items() if view.kind == self.plan.leader]
        refusal = ""
        while (leader := leader_of(views)) not in wanted:
            if time.monotonic() > deadline:
                raise ServerBroken(
                    f"no {self.plan.leader} node leads after {seconds:g} s: {refusal}{self.tail()}"
                )
            assert leader is not None
            refusal = transfer(self._admin(leader), wanted[0])
            with suppress(ServerBroken):
                self.wait(lambda now: leader_of(now) in wanted or None, TRANSFER_AGAIN_SECONDS, "")
            views = self._wait_caught_up(seconds)

    def _wait_caught_up(self, seconds: float) -> Mapping[int, View]:
        committed = max((view.commit for view in self.views().values()), default=0)

        def is_whole(views: Mapping[int, View]) -> Mapping[int, View] | None:
            leader = leader_of(views)
            if leader is None or len(views) < self.plan.slots:
                return None
            head = views[leader]
            fits = all(
                view.has_leader
                and view.is_voter
                and view.voters == self.plan.slots
                and view.term == head.term
                and view.applied >= committed
                for view in views.values()
            )
            return views if fits else None

        return self.wait(is_whole, seconds, "not all nodes are voters that have caught up")

    def wait[T](
        self, ready: Callable[[Mapping[int, View]], T | None], seconds: float, what: str
    ) -> T:
        """Poll the nodes' states until `ready` returns a result, and return that result.

        Raise ServerBroken if there is no result after `seconds`. The error message begins with
        `what`.
        """
        deadline = time.monotonic() + seconds
        while True:
            views = self.views()
            found = ready(views)
            if found is not None:
                return found
            if time.monotonic() > deadline:
                raise ServerBroken(f"{what} after {seconds:g} s: {views}{self.tail()}")
            time.sleep(POLL_SECONDS)

    def tail(self) -> str:
        """Return the last few lines of each node's log."""
        logs = [f"\nslot {slot}: {self._servers[slot].tail()[-600:]}" for slot in self._servers]
        return "".join(logs)

    def close(self) -> None:
        """Kill all nodes and delete all files."""
        for server in self._servers.values():
            server.close()
        for disk in self.disks.values():
            disk.close()
        if self.network is not None:
            self.network.close()
        shutil.rmtree(self._folder, ignore_errors=True)


def leader_of(views: Mapping[int, View]) -> int | None:
    """Return the leader's slot, or None if there is no leader.

    A deposed leader may not yet know that it has been replaced, so a node counts as the leader only
    if no other node has a higher term.
    """
    leading = [(view.term, slot) for slot, view in views.items() if view.is_leader]
    if not leading:
        return None
    term, slot = max(leading)
    newer = any(view.term > term for view in views.values())
    return None if newer else slot
