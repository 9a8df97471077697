"""Starts and stops local three-node clusters. All nodes store data on the same disk."""

import json
import ssl
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from signal import SIGKILL

from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import (
    Certificates,
    ClusterProcesses,
    ServerProcess,
    free_ports,
    make_certificates,
)

from measure import servers
from measure.servers import BenchError

NODES = 3
LEADER_SECONDS = 60.0
SECRET = "the bench's own secret, of no other use"
SECRETS = {"TICKETING_SECRET": SECRET}


@dataclass(frozen=True, slots=True)
class Cluster:
    """A running cluster, or one server. Addresses and process ids are indexed by node."""

    protocol: str
    addresses: tuple[str, ...]
    """The nodes' client-facing addresses."""
    pids: tuple[int, ...]
    leader: int
    """The index of the node that was the leader when start-up finished."""
    ca: Path | None = None
    """The authority of the nodes' certificate, if they use TLS."""
    nodes: Sequence[ServerProcess] = ()
    """Only Ticketing has these."""
    variables: Mapping[str, str] = field(default_factory=SECRETS.copy)
    """The environment variables with which a client logs in."""


@contextmanager
def certificates() -> Iterator[Certificates]:
    """Make a certificate for all nodes, which they also show to each other, as in the manual."""
    with tempfile.TemporaryDirectory() as folder:
        yield make_certificates(Path(folder))


def etcd_version(program: str) -> str:
    """Return the version of the etcd at this path."""
    done = subprocess.run(
        [program, "--version"], capture_output=True, text=True, timeout=30, check=True
    )
    return done.stdout.partition("\n")[0].rpartition(" ")[2]


@contextmanager
def etcd(
    program: str, disk: Path, prefix: Sequence[str] = (), tls: Certificates | None = None
) -> Iterator[Cluster]:
    """Start an etcd cluster with default settings, which sync every change before the reply.

    `prefix` is a command that runs each node.
    """
    ports = free_ports(2 * NODES)
    ca = tls.ca if tls else None
    peers = [f"{_scheme(ca)}127.0.0.1:{port}" for port in ports[:NODES]]
    addresses = [f"127.0.0.1:{port}" for port in ports[NODES:]]
    with ExitStack() as stack:
        folder = stack.enter_context(servers.folder_on(disk))
        processes, logs = [], [folder / f"log{slot}" for slot in range(NODES)]
        for slot, log in enumerate(logs):
            options = etcd_options(slot, folder / str(slot), peers, peers[slot], addresses[slot])
            if tls:
                options += [f"--cert-file={tls.server_cert}", f"--key-file={tls.server_key}"]
                options += [
                    f"--peer-cert-file={tls.server_cert}",
                    f"--peer-key-file={tls.server_key}",
                ]
                options += [f"--peer-trusted-ca-file={tls.ca}", "--peer-client-cert-auth"]
            command = [*prefix, program, *options]
            node = servers.process(command, log, clean_environment(), cpus=None, ended_by=SIGKILL)
            processes.append(stack.enter_context(node))
        leader = wait_for_leader(processes, logs, lambda: _agreed_etcd_leader(addresses, ca))
        yield Cluster("etcd", tuple(addresses), tuple(each.pid for each in processes), leader, ca)


def _scheme(ca: Path | None) -> str:
    return "https://" if ca else "http://"


def etcd_options(slot: int, data: Path, peers: list[str], listen: str, address: str) -> list[str]:
    """Return the options of an etcd node that listens for its peers on the URL `listen`.

    `peers` has the URL that each node advertises, and `address` is for this node's clients.
    """
    members = ",".join(f"node{each}={peer}" for each, peer in enumerate(peers))
    client = f"{listen.partition(':')[0]}://{address}"
    return [
        *("--name", f"node{slot}", "--data-dir", str(data)),
        *("--listen-peer-urls", listen, "--initial-advertise-peer-urls", peers[slot]),
        *("--listen-client-urls", client, "--advertise-client-urls", client),
        *("--initial-cluster", members, "--initial-cluster-state", "new"),
    ]


@contextmanager
def ticketing(
    python: str,
    disk: Path,
    *options: str,
    prefix: Sequence[str] = (),
    program: str = "",
    tls: Certificates | None = None,
) -> Iterator[Cluster]:
    """Start a cluster of Python nodes, or of `program`. `prefix` is a command that runs it."""
    if tls:
        options += (f"--tls-cert={tls.server_cert}", f"--tls-key={tls.server_key}")
        options += (f"--peer-tls-cert={tls.server_cert}", f"--peer-tls-key={tls.server_key}")
        options += (f"--peer-tls-ca={tls.ca}",)
    with (
        servers.folder_on(disk) as folder,
        closing(ClusterProcesses(folder, NODES, SECRET)) as ours,
    ):
        for node in ours.nodes:
            if program:
                node.program, node.arguments = [program], list(options)
            else:
                servers.configure(node, python, options)
            node.program[:0] = prefix
        ours.start()
        pids = tuple(node.pid for node in ours.nodes)
        leader, ca = ours.leader(unanimous=True), tls.ca if tls else None
        yield Cluster("ticketing", ours.addresses, pids, leader, ca, ours.nodes)


def wait_for_leader(
    processes: list[subprocess.Popen[bytes]], logs: list[Path], find: Callable[[], int | None]
) -> int:
    """Wait until `find` returns a leader's index, or raise BenchError with the nodes' output."""
    deadline = time.monotonic() + LEADER_SECONDS
    while time.monotonic() < deadline:
        if (leader := find()) is not None:
            return leader
        for process, log in zip(processes, logs, strict=True):
            if process.poll() is not None:
                raise BenchError(f"a node exited; its output:\n{servers.said(log)}")
        time.sleep(0.1)
    told = "\n".join(servers.said(log) for log in logs)
    raise BenchError(f"no agreed leader within {LEADER_SECONDS:.0f} s; node output:\n{told}")


def _agreed_etcd_leader(addresses: list[str], ca: Path | None) -> int | None:
    named = {etcd_leader(address, addresses, ca) for address in addresses}
    return named.pop() if len(named) == 1 else None


def etcd_leader(address: str, addresses: list[str], ca: Path | None = None) -> int | None:
    """Ask the node at `address` who the leader is, and return the leader's index.

    Return None if the leader is unknown. etcd's status response contains only the leader's id, so
    the leader's address is looked up in the member list.
    """
    try:
        leader = _etcd_call(address, "maintenance/status", ca).get("leader")
        members = _etcd_call(address, "cluster/member/list", ca)["members"]
    except OSError, ValueError, KeyError:
        return None
    assert isinstance(members, list)
    urls = {member["ID"]: member.get("clientURLs", [""])[0] for member in members}
    named = urls.get(leader, "").removeprefix(_scheme(ca))
    return addresses.index(named) if named in addresses else None


def _etcd_call(address: str, name: str, ca: Path | None) -> dict[str, object]:
    request = urllib.request.Request(f"{_scheme(ca)}{address}/v3/{name}", b"{}", method="POST")
    context = ssl.create_default_context(cafile=ca) if ca else None
    without_proxy = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
    )
    with without_proxy.open(request, timeout=2.0) as reply:
        answer: dict[str, object] = json.load(reply)
    return answer
