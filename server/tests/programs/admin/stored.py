"""Unpacks what the releases have stored, and looks at a stopped node's directory."""

import subprocess
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.successor import stored_succession
from ticketing_server.driver.disk.opening import open_store
from ticketing_server.driver.disk.overlay_directory import OverlayDirectory
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.storage.stop_files import refuse_if_stopped
from ticketing_server.testing import free_ports

from tests.programs.servers import CLUSTER_SECRET, run

FIXTURES = Path(__file__).parents[2] / "released/fixtures"
BACKUP = str(FIXTURES / "0985f19c/backup")
NODE_SECRET = {"TICKETING_CLUSTER_SECRET": CLUSTER_SECRET}


def unpack(source: str, to: Path) -> Path:
    """Unpack one node's directory. `source` is `WRITER/ARCHIVE` or `WRITER/ARCHIVE/SLOT`."""
    writer, name, *slot = source.split("/")
    to.mkdir(parents=True)
    words = ["--strip-components=2", f"./{slot[0]}"] if slot else []
    archive = FIXTURES / writer / f"{name}.tar.gz"
    subprocess.run(["tar", "--no-same-owner", "-xzf", archive, "-C", to, *words], check=True)
    return to


def files(folder: Path) -> dict[str, bytes]:
    """Return the contents of all files below a folder, by their paths."""
    found = (path for path in folder.rglob("*") if path.is_file())
    return {str(path.relative_to(folder)): path.read_bytes() for path in found}


class State(NamedTuple):
    """The state with which a server would start. The default is that of an empty directory."""

    cluster_id: bytes = b""
    slot: int = 0
    slots: int = 1
    voters: int = 0
    table: bytes = b""
    predecessors: frozenset[bytes] = frozenset()

    def settings(self) -> dict[str, str]:
        """Return the settings with which a server accepts this state."""
        ports = iter(free_ports(2 * self.slots))
        members = ",".join(f"127.0.0.1:{port}/127.0.0.1:{next(ports)}" for port in ports)
        return {"cluster": members, "slot": str(self.slot)} if self.slots > 1 else {}


def state_of(path: Path) -> State | None:
    """Read a directory like the Python server, but change nothing. Return None if it is refused."""
    if not path.exists():
        return State()
    with closing(RealDirectory(path, is_reader=True)) as directory:
        try:
            refuse_if_stopped(directory)
            opened = open_store(OverlayDirectory(directory))
        except UnusableDirectory:
            return None
        entries, succession = opened.restored.entries, stored_succession(opened)
    if (last := entries[-1] if entries else opened.restored.snapshot) is None:
        return State()
    meta, table = snapshot_file.decode(
        snapshot_file.make(opened.snapshot_file, entries, last.index)[0]
    )
    cluster_id, members, slots = meta.configuration
    assert cluster_id == opened.identity.cluster_id
    (slot,) = (slot for slot, node in members if node == opened.identity.node_id)
    predecessors = frozenset(succession.ousted + succession.pending)
    return State(cluster_id, slot, slots, len(members), table, predecessors)


def check(program: list[str], path: Path, like: State) -> subprocess.CompletedProcess[str]:
    """Ask a server whether it would start on a directory, with the settings for a state."""
    settings = {"data-dir": path, "http-listen": "off", **like.settings()}
    settings |= {} if like.slots > 1 else {"listen": "127.0.0.1:0"}
    words = (f"--{name}={value}" for name, value in settings.items())
    return run(program, "--check", *words, **(NODE_SECRET if like.slots > 1 else {}))
