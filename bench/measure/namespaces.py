"""Runs a Ticketing or etcd cluster with default settings, each node in its own network namespace.

The calling process must have private network and mount namespaces; see `failures.UNSHARE`.
"""

import subprocess
import time
import urllib.request
from collections.abc import Sequence
from pathlib import Path

from ticketing_conformance.cluster.network import Network
from ticketing_server.driver.environment import clean_environment
from ticketing_server.settings.cluster import CLUSTER_SECRET_ENV

from measure import clusters
from measure.servers import BenchError

SLOTS = range(clusters.NODES)
REMOTE = clusters.NODES
"""The number of a further namespace, for clients with an address of their own."""
CLIENT_PORT, PEER_PORT, HTTP_PORT = 7000, 7001, 7002
STOP_S_MAX = 10
HAND_OVERS_MAX = 20
ENVIRONMENT = clusters.SECRETS | {CLUSTER_SECRET_ENV: clusters.SECRET[::-1], "no_proxy": "*"}
_WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))
"""Shared, because each new opener loads the system's certificates, which would delay every poll."""


class Nodes:
    """Three nodes of one system. They end with the caller's PID namespace."""

    def __init__(self, program: Sequence[str], data: Path, logs: Path, *, named: bool) -> None:
        """Create the network. If `named` is true, the nodes find each other through DNS."""
        self._data, self._logs = data, logs
        self.programs = [program for _ in SLOTS]
        self.network = Network(REMOTE + 1)
        self.hosts = self.network.addresses[:REMOTE]
        self.names = [f"node{slot}.example" for slot in SLOTS] if named else self.hosts
        self.clients = [f"{host}:{CLIENT_PORT}" for host in self.hosts]
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, slot: int) -> None:
        """Start or restart a node, without waiting for it."""
        options = self._options(slot, self._data / str(slot))
        with (self._logs / f"node{slot}.log").open("ab") as log:
            self.processes[slot] = subprocess.Popen(
                [*self.network.inside(slot), *self.programs[slot], *options],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=clean_environment() | ENVIRONMENT,
            )

    def stop(self, slot: int) -> None:
        """Shut a node down gracefully, or kill it if that takes too long."""
        process = self.processes[slot]
        process.terminate()
        try:
            process.wait(STOP_S_MAX)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()

    def make_leader(self, wanted: int) -> None:
        """Restart the other nodes until this one leads. The leader hands over when it stops."""
        for _ in range(HAND_OVERS_MAX):
            leader = self.wait_for_leader()
            if leader == wanted:
                return
            [third] = set(SLOTS) - {leader, wanted}
            for step in (self.stop, self.start):
                step(third)
                step(leader)
        raise BenchError(f"slot {wanted} did not lead after {HAND_OVERS_MAX} hand-overs")

    def wait_for_leader(self) -> int:
        """Wait until `leader` returns a slot, and return that slot."""
        deadline = time.monotonic() + clusters.LEADER_SECONDS
        while (leader := self.leader()) is None:
            if any(process.poll() is not None for process in self.processes.values()):
                raise BenchError("a node exited")
            if time.monotonic() > deadline:
                raise BenchError(f"no leader within {clusters.LEADER_SECONDS:.0f} s")
            time.sleep(0.5)
        return leader

    def leader(self) -> int | None:
        """Return the leader's slot, or None unless every node is ready and there is one leader."""
        raise NotImplementedError

    def _options(self, slot: int, data: Path) -> list[str]:
        raise NotImplementedError


class Ticketing(Nodes):
    """Three processes of `ticketing-server` or `ticketingd`."""

    def _options(self, slot: int, data: Path) -> list[str]:
        members = (f"{self.names[each]}:{PEER_PORT}/{self.clients[each]}" for each in SLOTS)
        return [
            *(f"--slot={slot}", f"--data-dir={data}", f"--cluster={','.join(members)}"),
            *(f"--listen={self.clients[slot]}", f"--peer-listen={self.hosts[slot]}:{PEER_PORT}"),
            f"--http-listen={self.hosts[slot]}:{HTTP_PORT}",
            *("--allow-plaintext=on", "--restart-grace=0"),
        ]

    def leader(self) -> int | None:
        try:
            for slot in SLOTS:
                self._get(slot, "readyz")
            leaders = [
                slot
                for slot in SLOTS
                if "\nticketing_raft_is_leader 1" in self._get(slot, "metrics")
            ]
        except OSError:
            return None
        return leaders[0] if len(leaders) == 1 else None

    def metric(self, slot: int, name: str) -> float:
        """Return a node's value of a metric that has no labels."""
        return float(self._get(slot, "metrics").partition(f"\n{name} ")[2].split()[0])

    def _get(self, slot: int, page: str) -> str:
        url = f"http://{self.hosts[slot]}:{HTTP_PORT}/{page}"
        with _WITHOUT_PROXY.open(url, timeout=2) as reply:
            return str(reply.read(), "utf-8")


class Etcd(Nodes):
    """Three etcd processes."""

    def _options(self, slot: int, data: Path) -> list[str]:
        peers = [f"http://{name}:{PEER_PORT}" for name in self.names]
        listen = f"http://{self.hosts[slot]}:{PEER_PORT}"
        return clusters.etcd_options(slot, data, peers, listen, self.clients[slot])

    def leader(self) -> int | None:
        named = {clusters.etcd_leader(address, self.clients) for address in self.clients}
        return named.pop() if len(named) == 1 else None
