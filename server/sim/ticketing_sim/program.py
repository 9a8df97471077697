"""The code with which a host starts, and the settings that make rare events frequent."""

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, NamedTuple

from ticketing_server.cluster.values import NodeSettings, SnapshotPolicy
from ticketing_server.raft.saves import Save
from ticketing_server.raft.succession import Succession
from ticketing_server.raft.timing import Timing, Windows
from ticketing_server.storage.directory import Directory
from ticketing_server.storage.store import Opened, Sizes

from ticketing_sim.node_view import Node
from ticketing_sim.schedule import MS

if TYPE_CHECKING:
    from ticketing_sim.cluster_host import ClusterHost

SIZES = Sizes(16 * 1024, 64 * 1024)
TIMING = Timing(replace_ns=1_500 * MS, snapshot_retry_ns=3_000 * MS)
WINDOWS = Windows(append_bytes=2_000, messages=8, bytes=8_000)
POLICY = SnapshotPolicy(entries=150, bytes=1 << 20, trailing=20)
SMALL_LOG_BYTES = 400_000


class Program(NamedTuple):
    """The Python server or the Rust server. Either can start on the other's disk."""

    refuse_if_stopped: Callable[[Directory], None]
    open_store: Callable[[Directory, Iterator[int], Sizes], Opened]
    paused_after_cut: Callable[[Opened, int], tuple[Save, bytes] | None]
    write_replaced: Callable[[Directory, Succession], None]
    write_stop_file: Callable[[Directory, str], None]
    start_node: Callable[[ClusterHost, NodeSettings, Opened], Node]
    """Reads the succession from the disk, and adds it to the settings."""
