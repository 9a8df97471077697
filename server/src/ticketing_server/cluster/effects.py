"""Carries out the effects of a node in the order that Raft requires.

Any program that runs a node creates an `Interpreter` and gives it a `NodeIo`, which does the I/O.
The interpreter ends each of the node's turns. After each sync, the program reports the number of
the last save that is on disk:

    outputs, wake_ns = interpreter.run_turn(node, now_ns)
    interpreter.synced(number)

The server, the simulator and the tests all use this module. The simulator can therefore detect a
wrong order of effects, which could make the server lose locks.
"""

from collections import deque
from typing import NamedTuple, Protocol

from ticketing_server.cluster.node import ClusterNode
from ticketing_server.cluster.values import NO_EFFECTS, Compacted, NodeEffects
from ticketing_server.dispatcher.interface import Output
from ticketing_server.peers.messages import Found
from ticketing_server.raft.messages import InstallSnapshot, Message, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.raft.succession import Succession


class NodeIo(Protocol):
    """Performs I/O for a node. Methods must not block on the disk or on a peer."""

    def send(self, message: Message | Found) -> None:
        """Send a message immediately. Delivery isn't guaranteed."""

    def send_snapshot(self, message: InstallSnapshot) -> None:
        """Send an `InstallSnapshot` message together with the snapshot file.

        If sending fails, close the connection to the peer.
        """

    def save(self, save: Save, install: bytes | None) -> None:
        """Write `save` to disk and sync it. Writes must be performed in order.

        If `save` includes a snapshot, `install` holds the contents of the snapshot file.
        """

    def store_snapshot(self, snapshot: Snapshot, file: bytes, base_index: int) -> None:
        """Write a locally created snapshot, then delete the log up to `base_index`.

        `Interpreter.snapshot_written` must be called with the result.
        """

    def make_snapshot(self, index: int) -> None:
        """Start taking a snapshot of the state as of log entry `index`.

        The log is already on disk up to that entry.
        """

    def store_cluster_id(self, cluster_id: bytes) -> None:
        """Write the id into the identity file, before any later save."""

    def store_succession(self, succession: Succession) -> None:
        """Write the file `replaced`, before any later snapshot takes effect."""

    def disconnect(self, node_id: int, reason: str) -> None:
        """Close the connection to a peer, and send it nothing until it has connected again."""

    def write_stop_file(self, name: str) -> None:
        """Call `storage.stop_files.write_stop_file`. A call to `end` follows."""

    def end(self, reason: str) -> None:
        """Terminate the process, because the node can't safely continue."""


class _Waiting(NamedTuple):
    after: int
    messages: tuple[Message, ...]


class Interpreter:
    """Executes a node's effects (its I/O requests).

    A restarted node needs a new interpreter.
    """

    def __init__(self, io: NodeIo) -> None:
        """Create an interpreter that uses `io` for its I/O."""
        self._io = io
        self._waiting: deque[_Waiting] = deque()
        """Outgoing messages that are waiting for a disk write to be synced.

        They are queued in the same order as the writes.
        """
        self._unstored: Compacted | None = None
        """The snapshot that this node has created or received, until it is on disk."""
        self._installed_by: int | None = None
        """The number of the save that writes `_unstored`, if it was received."""

    def run_turn(self, node: ClusterNode, now_ns: int) -> tuple[list[Output], int | None]:
        """End a node's turn and perform its I/O. Return the clients' output and the deadline."""
        self.carry_out(node.end_turn(now_ns))
        outputs, wake_ns, effects = node.apply(now_ns)
        self.carry_out(effects)
        return outputs, wake_ns

    def carry_out(self, effects: NodeEffects) -> None:
        """Perform the I/O that the node has requested.

        If a message depends on a disk write, `synced` sends it once that write is complete.
        """
        if effects is NO_EFFECTS:
            return
        io = self._io
        for node_id, reason in effects.disconnect:
            # This comes first, because the messages may have entries that an old peer can't read.
            io.disconnect(node_id, reason)
        if effects.met_cluster:
            io.store_cluster_id(effects.met_cluster)
        if effects.succession is not None:
            # This comes before a snapshot, which may remove the first grant from the log.
            io.store_succession(effects.succession)
        # Send the messages before writing to disk, so that this node and its peers can write in
        # parallel.
        for message in effects.now:
            if isinstance(message, InstallSnapshot):
                io.send_snapshot(message)
            else:
                io.send(message)
        save = effects.save
        if save is not None:
            if save.snapshot is not None:
                if effects.install is None:
                    raise AssertionError(f"no file for the snapshot of entry {save.snapshot.index}")
                self._unstored = Compacted(save.snapshot, effects.install)
                self._installed_by = save.number
            io.save(save, effects.install)
        if effects.after_sync:
            self._waiting.append(_Waiting(effects.after, effects.after_sync))
        if effects.compacted is not None:
            self._unstored = effects.compacted
            self._installed_by = None
            io.store_snapshot(*effects.compacted, effects.base_index)
        if effects.make_snapshot is not None:
            io.make_snapshot(effects.make_snapshot)
        if effects.stop is not None:
            if effects.stop.file:
                io.write_stop_file(effects.stop.file)
            io.end(effects.stop.reason)

    def synced(self, number: int) -> None:
        """Record that all writes up to `number` are on disk.

        Send the messages that were waiting for those writes.
        """
        if self._installed_by is not None and self._installed_by <= number:
            self._unstored = self._installed_by = None
        waiting = self._waiting
        while waiting and waiting[0].after <= number:
            for message in waiting.popleft().messages:
                self._io.send(message)

    def snapshot_written(
        self, node: ClusterNode, snapshot: Snapshot, is_stored: bool, now_ns: int
    ) -> None:
        """Handle the result of `NodeIo.store_snapshot`. A turn must follow.

        Until the file is on disk, peers and backups get the copy in memory.
        """
        node.snapshot_written(snapshot, is_stored, now_ns)
        if is_stored and self._unstored is not None and self._unstored.snapshot == snapshot:
            self._unstored = None

    def file_of(self, snapshot: Snapshot) -> bytes | None:
        """Return a snapshot file's contents if they are still in memory, otherwise None."""
        if self._unstored is not None and self._unstored.snapshot == snapshot:
            return self._unstored.file
        return None
