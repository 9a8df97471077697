"""Tests that the Rust node starts on what each release stored, and has the same state as Python."""

import json
import subprocess
from itertools import count, permutations
from pathlib import Path
from typing import Any

import pytest

pytest.importorskip("ticketing_rust_node", reason="the Rust node is not built; it needs cargo")

import ticketing_rust_node
from ticketing_server.admin.cli.command import main as admin
from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.replica import Replica
from ticketing_server.cluster.values import NodeSettings, SnapshotPolicy
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.driver.disk.snapshotting import make_from
from ticketing_server.protocol.limits import Limits
from ticketing_server.raft.timing import MS, Timing, Windows
from ticketing_server.storage.replaced import read_replaced
from ticketing_server.storage.store import DEFAULT_SIZES
from ticketing_sim.table_view import view
from ticketing_sim.twin_store import Copy, compare_openings

from tools.release.fixtures import FIXTURES, TOKENS_ABOVE, WRITERS

EXPECTED = {
    commit: json.loads((FIXTURES / commit / "expected.json").read_text()) for commit in WRITERS
}
STORED = [(commit, name) for commit in WRITERS for name in EXPECTED[commit] if name != "names"]
TURNS_MAX = 300


class Started:
    """A Rust node on a copy of a directory. Its disk is as fast as memory."""

    def __init__(self, path: Path) -> None:
        self.directory = Copy(RealDirectory(path, is_reader=True))
        compare_openings(self.directory, DEFAULT_SIZES)
        self.store, restored, _, identity = ticketing_rust_node.Store.open(
            self.directory, count(1), DEFAULT_SIZES
        )
        self.stored_index = (restored.entries or [restored.snapshot])[-1].index
        _, members, slots = restored.snapshot.configuration
        (slot,) = (slot for slot, node_id in members if node_id == identity.node_id)
        settings = NodeSettings(
            slot,
            slots,
            identity.node_id,
            identity.cluster_id,
            slots == 1,
            (b"node:1",) * slots,
            failover_grace_ms=3_000,
            succession=self.store.stored_succession(),
        )
        rules = (Timing(), Windows(), SnapshotPolicy())
        self.node = ticketing_rust_node.Node(
            settings, self.store, count(slot * 100 * MS), 0, rules, 0
        )
        self.node.configure(Limits(reattach_grace_ms=86_400_000), [], 0)

    def turn(self, now_ns: int) -> list[Any]:
        """Run one turn, and return the messages for the peers."""
        node, messages = self.node, []
        calls = node.end_turn(now_ns, 0) + node.apply(now_ns)[1]
        for name, arguments in calls:
            if name == "save":
                save, install = arguments
                self.store.write([save], install)
                calls += node.messages_after(save.number)
                node.synced(save.number, now_ns)
            elif name == "read_entries":
                node.read_entries(*arguments, 1_000)
            elif name == "store_succession":
                assert arguments == (read_replaced(self.directory),)
            else:
                assert name == "send", arguments
                messages += arguments
        return messages


def run_until_applied(started: list[Started]) -> None:
    """Run the nodes until each has applied an entry of a new term, and so all stored entries."""
    by_id = {one.node.raft.node_id: one.node for one in started}
    for node, other in permutations(by_id.values(), 2):
        node.peer_up(other.hello(), 0)
    stored_index = max(one.stored_index for one in started)
    for now_ns in range(0, TURNS_MAX * 10 * MS, 10 * MS):
        for one in started:
            for message in one.turn(now_ns):
                by_id[message.to].step(message, now_ns)
        if all(node.replica.index > stored_index for node in by_id.values()):
            return
    pytest.fail("the nodes have not applied their logs")


def contents(replica: Replica) -> dict[str, list[tuple[int, list[bytes], int]]]:
    """Return each ticket's token and each waiter's number, with its keys and its client."""
    seen = view(replica.table)
    tickets = [(token, it.owner[2], it.client) for token, it in sorted(seen.tickets.items())]
    waiters = [(joined, it.keys, it.owner[0]) for joined, it in seen.waiters.items()]
    return {
        kind: [(number, list(keys), int.from_bytes(client, "big")) for number, keys, client in rows]
        for kind, rows in (("tickets", tickets), ("waiters", waiters))
    }


def expected_contents(expected: dict[str, Any]) -> dict[str, list[tuple[int, list[bytes], int]]]:
    """Return the same from what `ticketing-admin` printed."""

    def keys_of(row: dict[str, Any]) -> list[bytes]:
        return [key.encode().decode("unicode_escape").encode("latin-1") for key in row["keys"]]

    return {
        kind: [(int(row[number]), keys_of(row), int(row["client_id"])) for row in expected[kind]]
        for kind, number in (("tickets", "token"), ("waiters", "joined"))
    }


@pytest.mark.parametrize(("commit", "name"), STORED)
def test_the_rust_node_has_every_ticket_and_waiter(commit: str, name: str, tmp_path: Path) -> None:
    if name == "backup":
        words = ["--snapshot", str(FIXTURES / commit / name), "--data-dir", str(tmp_path)]
        assert admin(["restore", *words, TOKENS_ABOVE, "--slots", "1", "--restart-grace", "0"]) == 0
    else:
        archive = FIXTURES / commit / f"{name}.tar.gz"
        subprocess.run(["tar", "--no-same-owner", "-xzf", archive, "-C", tmp_path], check=True)
    if name == "conflict":
        # This is one stopped node of three, which can't elect a leader until it is recovered.
        words = [f"--data-dir={tmp_path / '0'}", "--restart-grace=0", TOKENS_ABOVE]
        assert admin(["recover", *words, "--yes"]) == 0
    started = [Started(path.parent) for path in sorted(tmp_path.rglob("identity"))]
    assert len(started) == (3 if name in ("cluster", "paused") else 1)
    run_until_applied(started)
    expected = EXPECTED[commit][name]
    for one in started:
        in_rust = one.node.replica
        file, checksum = make_from(one.directory, in_rust.index)
        assert one.store.make_snapshot(in_rust.index) == (file, checksum)
        _, in_python = snapshot_file.read(file)
        assert (in_rust.dump(), in_rust.checksum) == (in_python.dump(), checksum)
        assert contents(in_python) == expected_contents(expected)
        assert in_python.table.next_token > expected.get("last_token", 0)
