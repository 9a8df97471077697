"""Tests that no advice about an unusable data directory makes a cluster forget its tickets."""

from __future__ import annotations

from contextlib import closing
from itertools import count
from pathlib import Path
from zlib import crc32

import pytest
from ticketing_server.cluster import entries, snapshot_file
from ticketing_server.cluster.replica import Replica
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.protocol.limits import TABLE_VERSION, Limits
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.core import founding_entry
from ticketing_server.raft.messages import NOOP, Entry, HardState, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.storage.store import Store

from tests.programs.durable_servers import durable
from tests.programs.marks import sampled_in_python

NEWER = TABLE_VERSION + 1


def write_newer(path: Path, what: str) -> None:
    """Create a single server's directory in which one part has a format of the future."""
    with closing(RealDirectory(path)) as directory:
        store = Store.open(directory, count(1)).store
        configuration = Configuration(bytes(range(16)), ((0, store.identity.node_id),), 1)
        if what in ("log", "longer entry"):
            payload = entries.encode_noop(Limits(), 0, 0, NEWER) + bytes(8 * (what != "log"))
            noop = Entry(2, 2, NOOP, 0, payload)
            store.write([Save(1, HardState(2, None), None, (founding_entry(configuration), noop))])
            return
        replica = Replica()
        replica.index = replica.term = 1
        image = bytearray(replica.dump())
        if what == "table":
            image[-len(b"".join(replica.table.pieces()))] = NEWER
        meta = Snapshot(1, 1, 0, configuration)
        file = bytearray(snapshot_file.encode(meta, bytes(image)))
        file[len(snapshot_file.MAGIC) - 1] += what == "snapshot"
        store.write([Save(1, HardState(1, None), meta, ())], bytes(file))
    if what == "identity":
        data = (path / what).read_bytes()
        data = data[:7] + b"\x02" + data[8:-4]
        (path / what).write_bytes(data + crc32(data).to_bytes(4, "big"))


@sampled_in_python("test_directories.py gives it each of these directories.")
@pytest.mark.parametrize("what", ["log", "table", "snapshot", "identity"])
def test_a_node_that_was_rolled_back_is_told_to_keep_its_directory(
    program: list[str], what: str, tmp_path: Path
) -> None:
    write_newer(tmp_path, what)
    text = durable(program, tmp_path).refusal()
    assert "Start the newer release again" in text
    assert "empty one" not in text


@pytest.mark.parametrize("damaged", ["identity", "retired"])
def test_the_advice_to_start_empty_has_its_condition(
    program: list[str], damaged: str, tmp_path: Path
) -> None:
    (tmp_path / damaged).write_bytes(b"damaged")
    text = durable(program, tmp_path).refusal()
    assert "If the other nodes have a leader" in text
    assert "Never empty a majority" in text
