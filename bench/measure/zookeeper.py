"""Finds Debian's ZooKeeper, and starts three nodes of it on loopback."""

import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from signal import SIGKILL

from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import free_ports

from measure import clusters, servers
from measure.clusters import NODES, Cluster
from tools.builds.toolchains import ZOOKEEPER_JAR

MISSING = (
    f"ZOOKEEPER IS MISSING: its row is left out. It needs java and {ZOOKEEPER_JAR}.\n"
    "Install it and run again:  ./nox -s toolchains -- bench"
)
#: Without a logger, a node that fails wouldn't say why.
CLASS_PATH = f"{ZOOKEEPER_JAR}:{ZOOKEEPER_JAR.with_name('slf4j-simple.jar')}"
#: The heap has the size that ZooKeeper's own start script gives it.
JAVA = ("java", "-Xmx1000m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", CLASS_PATH)
SETTINGS = {
    "tickTime": 2000,
    "initLimit": 10,
    "syncLimit": 5,
    "clientPortAddress": "127.0.0.1",
    "maxClientCnxns": 0,  # By default, only 60 clients may share an address.
    "admin.enableServer": "false",
}


def version() -> str:
    """Return ZooKeeper's version, or "" if it isn't installed."""
    if not (ZOOKEEPER_JAR.exists() and shutil.which("java")):
        return ""
    command = [*JAVA, "org.apache.zookeeper.Version", "--short"]
    # It logs even a successful exit as an error.
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
    return done.stdout.strip()


@contextmanager
def running(disk: Path) -> Iterator[Cluster]:
    """Start a cluster whose nodes sync every change before the reply, as they do by default."""
    ports = free_ports(3 * NODES)
    clients, quorum, election = (ports[kind::3] for kind in range(3))
    members = {f"server.{n + 1}": f"127.0.0.1:{quorum[n]}:{election[n]}" for n in range(NODES)}
    with ExitStack() as stack:
        folder = stack.enter_context(servers.folder_on(disk))
        processes, logs = [], [folder / f"log{slot}" for slot in range(NODES)]
        for slot, log in enumerate(logs):
            data, config = folder / str(slot), folder / f"{slot}.cfg"
            data.mkdir()
            (data / "myid").write_text(str(slot + 1))
            settings = {**SETTINGS, **members, "dataDir": data, "clientPort": clients[slot]}
            config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
            command = [*JAVA, "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(config)]
            node = servers.process(command, log, clean_environment(), cpus=None, ended_by=SIGKILL)
            processes.append(stack.enter_context(node))
        leader = clusters.wait_for_leader(processes, logs, lambda: _leader(clients))
        addresses = tuple(f"127.0.0.1:{port}" for port in clients)
        yield Cluster("zookeeper", addresses, tuple(each.pid for each in processes), leader)


def _leader(ports: list[int]) -> int | None:
    """Return the leader's index, once all other nodes follow."""
    modes = [_mode(port) for port in ports]
    is_settled = "leader" in modes and modes.count("follower") == NODES - 1
    return modes.index("leader") if is_settled else None


def _mode(port: int) -> str:
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=2.0) as connection:
            connection.sendall(b"srvr")
            with connection.makefile() as reply:
                return reply.read().partition("Mode: ")[2].partition("\n")[0]
    except OSError:
        return ""
