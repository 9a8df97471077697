"""Tests the order of a node's I/O operations, and which of them wait for a disk sync."""

from collections.abc import Callable

import pytest
from ticketing_server.cluster.effects import Interpreter
from ticketing_server.cluster.values import Compacted, NodeEffects, Stop
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.messages import HeartbeatReply, InstallSnapshot, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.raft.succession import NO_SUCCESSION
from ticketing_sim.program import Program

from tests.cluster.marks import starts_no_node
from tests.cluster.node_network import Network

pytestmark = starts_no_node


class Recorder:
    """A fake I/O layer that records the calls made to it."""

    def __init__(self) -> None:
        self._calls: list[tuple[object, ...]] = []

    def __getattr__(self, name: str) -> Callable[..., None]:
        return lambda *arguments: self._calls.append((name, *arguments))

    def take(self) -> list[tuple[object, ...]]:
        calls, self._calls = self._calls, []
        return calls


def snapshot(index: int) -> Snapshot:
    return Snapshot(index=index, term=1, stamp=0, configuration=Configuration())


ONE, TWO, THREE = (HeartbeatReply(sender=1, to=2, term=1, round=number) for number in range(3))


def test_effects_are_carried_out_in_a_fixed_order() -> None:
    """For example, an old peer must be disconnected before it is sent entries it can't read."""
    io = Recorder()
    interpreter = Interpreter(io)
    interpreter.carry_out(NodeEffects())
    assert io.take() == []
    install = InstallSnapshot(sender=1, to=2, term=1, snapshot=snapshot(3), round=1)
    save = Save(number=1, hard_state=None, snapshot=snapshot(9), entries=())
    interpreter.carry_out(
        NodeEffects(
            save=save,
            now=(ONE, install),
            after_sync=(TWO,),
            after=1,
            install=b"installed",
            make_snapshot=8,
            compacted=Compacted(snapshot(5), b"own"),
            base_index=4,
            disconnect=((6, "old"),),
            stop=Stop("copied", "file"),
            met_cluster=b"met",
            succession=NO_SUCCESSION,
        )
    )
    assert io.take() == [
        ("disconnect", 6, "old"),
        ("store_cluster_id", b"met"),
        ("store_succession", NO_SUCCESSION),
        ("send", ONE),
        ("send_snapshot", install),
        ("save", save, b"installed"),
        ("store_snapshot", snapshot(5), b"own", 4),
        ("make_snapshot", 8),
        ("write_stop_file", "file"),
        ("end", "copied"),
    ]
    interpreter.synced(1)
    assert io.take() == [("send", TWO)]


def test_messages_wait_for_the_sync_of_their_save() -> None:
    """Raft, figure 2: a node stores its state before it replies, or a crash could undo a vote."""
    io = Recorder()
    interpreter = Interpreter(io)
    for number, message in ((1, ONE), (2, TWO), (4, THREE)):
        interpreter.carry_out(NodeEffects(after_sync=(message,), after=number))
    assert io.take() == []
    interpreter.synced(2)
    assert io.take() == [("send", ONE), ("send", TWO)]
    interpreter.synced(3)
    assert io.take() == []
    interpreter.synced(4)
    assert io.take() == [("send", THREE)]


def test_a_nodes_own_snapshot_stays_in_memory_until_it_is_stored(node_kind: Program) -> None:
    """The log is already compacted, so a lagging follower has nothing else to catch up from."""
    interpreter = Interpreter(Recorder())
    for index in (5, 7):
        interpreter.carry_out(NodeEffects(compacted=Compacted(snapshot(index), b"%d" % index)))
    node = Network(node_kind, size=1).hosts[0].node
    interpreter.snapshot_written(node, snapshot(5), is_stored=True, now_ns=0)
    interpreter.snapshot_written(node, snapshot(7), is_stored=False, now_ns=0)
    assert interpreter.file_of(snapshot(5)) is None
    assert interpreter.file_of(snapshot(7)) == b"7"
    interpreter.snapshot_written(node, snapshot(7), is_stored=True, now_ns=0)
    assert interpreter.file_of(snapshot(7)) is None


def test_a_leaders_snapshot_replaces_the_nodes_own_in_memory_until_it_is_synced() -> None:
    interpreter = Interpreter(Recorder())
    interpreter.carry_out(NodeEffects(compacted=Compacted(snapshot(5), b"own")))
    save = Save(number=1, hard_state=None, snapshot=snapshot(9), entries=())
    with pytest.raises(AssertionError, match="no file for the snapshot of entry 9"):
        interpreter.carry_out(NodeEffects(save))
    interpreter.carry_out(NodeEffects(save, install=b"installed"))
    assert interpreter.file_of(snapshot(5)) is None
    assert interpreter.file_of(snapshot(9)) == b"installed"
    interpreter.synced(1)
    assert interpreter.file_of(snapshot(9)) is None
