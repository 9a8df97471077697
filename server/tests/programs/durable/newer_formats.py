"""Writes data directories that seem to come from a later release."""

from contextlib import closing
from itertools import count
from pathlib import Path
from zlib import crc32

from ticketing_server.cluster import entries, snapshot_file
from ticketing_server.cluster.replica import Replica
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.protocol.limits import TABLE_VERSION, Limits
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.core import founding_entry
from ticketing_server.raft.messages import NOOP, Entry, HardState, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.storage.store import Store

NEWER = TABLE_VERSION + 1


def write_newer(path: Path, what: str) -> None:
    """Create a single server's directory in which one part has a format of the future."""
    with closing(RealDirectory(path)) as directory:
        store = Store.open(directory, count(1)).store
        configuration = Configuration(bytes(range(16)), ((0, store.identity.node_id),), slots=1)
        if what in ("log", "longer entry"):
            payload = entries.encode_noop(
                Limits(), failover_grace_ms=0, token_floor=0, version=NEWER
            ) + bytes(8 * (what != "log"))
            noop = Entry(index=2, term=2, kind=NOOP, stamp=0, payload=payload)
            store.write(
                [
                    Save(
                        number=1,
                        hard_state=HardState(term=2, vote=None),
                        snapshot=None,
                        entries=(founding_entry(configuration), noop),
                    )
                ]
            )
            return
        replica = Replica()
        replica.index = replica.term = 1
        image = bytearray(replica.dump())
        if what == "table":
            image[-len(b"".join(replica.table.pieces()))] = NEWER
        meta = Snapshot(index=1, term=1, stamp=0, configuration=configuration)
        file = bytearray(snapshot_file.encode(meta, bytes(image)))
        file[len(snapshot_file.MAGIC) - 1] += what == "snapshot"
        store.write(
            [Save(number=1, hard_state=HardState(term=1, vote=None), snapshot=meta, entries=())],
            bytes(file),
        )
    if what == "identity":
        data = (path / what).read_bytes()
        data = data[:7] + b"\x02" + data[8:-4]
        (path / what).write_bytes(data + crc32(data).to_bytes(4, "big"))
