"""Tests that the server reads and writes the spec's vectors of what it stores."""

from collections.abc import Iterator
from dataclasses import asdict
from hashlib import blake2b
from pathlib import Path

import pytest
from ticketing_server.cluster import entries, snapshot_file
from ticketing_server.cluster.replica import Replica
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.protocol import commands, wire
from ticketing_server.protocol.limits import Limits, Term
from ticketing_server.raft import configuration
from ticketing_server.raft.messages import BATCH, NOOP, Entry, HardState
from ticketing_server.storage import records, wal
from ticketing_server.storage.identity import read_identity, write_identity
from ticketing_server.storage.replaced import read_replaced, write_replaced
from ticketing_server.table import batches
from ticketing_server.table.compiled import CompiledTable
from ticketing_server.table.interface import Replies, Table
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.table import PythonTable
from ticketing_spec.formats import codec

from tests.formats import format_values as values
from tests.formats.format_values import FORMATS, VECTORS, names


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[RealDirectory]:
    opened = RealDirectory(tmp_path)
    yield opened
    opened.close()


@pytest.fixture(params=["python", "native"])
def table_type(request: pytest.FixtureRequest) -> type[Table]:
    if request.param == "python":
        return PythonTable
    pytest.importorskip("ticketing_engine", reason="the compiled lock table is not installed")
    return CompiledTable


def as_id(number: int) -> bytes:
    return number.to_bytes(8, "big")


@pytest.mark.parametrize("name", names("identity"))
def test_identity(name: str, directory: RealDirectory) -> None:
    data, fields = VECTORS[name]
    write_identity(directory, values.identity(fields))
    assert directory.read("identity") == data
    assert read_identity(directory) == values.identity(fields)


def test_replaced(directory: RealDirectory) -> None:
    data, fields = VECTORS["replaced/typical"]
    succession = values.succession(fields["succession"])
    write_replaced(directory, succession)
    assert directory.read("replaced") == data
    assert read_replaced(directory) == succession


def test_a_log_is_read(directory: RealDirectory, tmp_path: Path) -> None:
    segments = [VECTORS[name] for name in names("segment")]
    for data, fields in segments:
        (tmp_path / f"wal-{fields['segment']:012d}").write_bytes(data)
    log = wal.read_log(directory, segments[0][1]["log_id"])
    assert (log.segments, log.torn) == ([1, 2], [])
    assert log.replay == values.replay(fields for _, fields in segments)
    assert [entry.index for entry in log.replay.entries] == [10, 11]


def test_a_log_is_written() -> None:
    position = wal.beginning(VECTORS["segment/closed"][1]["log_id"])
    for data, fields in (VECTORS[name] for name in names("segment")):
        log_id, segment, written = fields["log_id"], fields["segment"], b""
        for group in fields["groups"]:
            encoder = records.Encoder(position.chain)
            for record in map(values.record, group["records"]):
                if isinstance(record, Entry):
                    encoder.entries([record])
                elif isinstance(record, HardState):
                    encoder.hard_state(record)
                else:
                    encoder.mark(*record)
            header = records.Header(
                log_id=log_id,
                segment=segment,
                group=position.group + 1,
                last_index=group["last_index"],
                offset=len(written),
                previous_end=position.end,
                chain=position.chain,
                length=encoder.length,
                segment_bytes=len(data),
            )
            written += records.encode_group(header, encoder.parts)
            position = wal.Position(segment, header.end, header.group, encoder.chain)
        if fields["is_closed"]:
            written += records.encode_closing(log_id, segment)
        assert written.ljust(len(data), b"\0") == data


@pytest.mark.parametrize("name", names("founding"))
def test_founding(name: str) -> None:
    data, fields = VECTORS[name]
    voters, version = values.configuration(fields), fields.get("table_version", 1)
    assert configuration.encode_founding(voters, version) == data
    assert configuration.decode_founding(data) == voters
    assert configuration.founding_version(data) == version


def test_member() -> None:
    data, fields = VECTORS["member/typical"]
    assert configuration.encode_member(fields["slot"], fields["node_id"]) == data
    assert configuration.decode_member(data) == (fields["slot"], fields["node_id"])


def test_noop() -> None:
    data, fields = VECTORS["noop/typical"]
    limits = Limits(**{name: fields[name] for name in asdict(Limits()) if name in fields})
    rest = (fields["failover_grace_ms"], fields["token_floor"], fields["table_version"])
    assert entries.encode_noop(limits, *rest) == data
    assert entries.decode_noop(data, number=4).term == Term(4, limits, *rest)


def test_batch() -> None:
    data, fields = VECTORS["batch/every-run"]
    new, old, frames, version3, forced, _ = (run["body"] for run in fields["runs"])
    six = TableLink(4, 6, as_id(new["client_id"]), leaves=new["leaves"], **new["details"])
    seven = TableLink(4, 7, as_id(old["client_id"]), leaves=old["leaves"])
    # The version 3 client makes the same two acquire requests as the other client.
    acquires, _, _ = wire.split(frames["data"], [], 4)
    release = version3["commands"][2]["body"]
    ids = as_id(release["request_id"]), as_id(release["token"])
    runs = [
        batches.connect(six),
        batches.connect(seven),
        batches.frames(six, frames["data"], acquires),
        batches.commands_of_version_3(
            seven, [*acquires, (commands.RELEASE_KEYS, *ids, tuple(release["keys"]))]
        ),
        batches.force_release(as_id(forced["token"]), forced["key"]),
        batches.detach(seven),
    ]
    assert batches.encode(runs) == data

    def shown(link: TableLink) -> tuple[object, ...]:
        return link.number, link.client, link.leaves, link.label, link.prefix

    assert [(shown(link), found) for link, found in batches.decode(data, 4, {})] == [
        (shown(run.link), run.commands) for run in runs
    ]
    assert VECTORS["batch/tick"][0] == entries.TICK


@pytest.mark.parametrize("name", names("snapshot"))
def test_snapshot(name: str, table_type: type[Table]) -> None:
    data, fields = VECTORS[name]
    meta, replica = snapshot_file.read(data, table_type)
    assert meta == values.snapshot(fields["header"])
    for field in ("index", "term", "stamp", "checksum"):
        assert getattr(replica, field) == fields["body"]["replica"][field]
    assert snapshot_file.encode(meta, replica.dump()) == data


@pytest.mark.parametrize("name", names("image"))
def test_image(name: str, table_type: type[Table]) -> None:
    data, fields = VECTORS[name]
    table, stored = table_type.load(data), fields["table"]
    assert b"".join(table.pieces()) == data
    assert (table.version, table.limits) == (fields["table_version"], Limits(**fields["limits"]))
    assert table.grants_held_until == stored["pause_end"]
    for it in stored["tickets"]:
        assert table.ticket(it["keys"][0], it["token"]) == (
            it["token"],
            tuple(it["keys"]),
            as_id(it["owner"]),
            as_id(it["client_id"]),
            it["began"],
            max(it["lease_end"], stored["lease_floor"]),
            it.get("limit", 1),
            b"",
            False,
        )
    states = {0: "detached", stored["term"]: "attached"}
    assert [waiter for step in table.scan_waiters(100) for waiter in step] == [
        (
            it["joined"],
            tuple(it["keys"]),
            as_id(it["client_id"]),
            states.get(it["term"], "held_back"),
            it["connection"] or None,
            it["arrived"],
            it["wait_end"] or None,
            it.get("limit", 1),
        )
        for it in stored["waiters"]
    ]


def test_the_image_and_checksum_after_the_vectors_entries(table_type: type[Table]) -> None:
    noop, settings = VECTORS["noop/typical"]
    runs = VECTORS["batch/every-run"][1]["runs"]
    replica = Replica(table_type)
    replies: Replies = []
    replica.apply(Entry(index=1, term=4, kind=NOOP, stamp=7, payload=noop))
    batch = codec.encode(FORMATS, "batch", {"runs": runs[:4]})
    replica.apply(Entry(index=2, term=4, kind=BATCH, stamp=9, payload=batch), replies=replies)
    found = codec.decode(FORMATS, "replica", replica.dump())
    assert [number for number, _ in replies] == [6, 7]
    summed = b"".join(as_id(number) + len(it).to_bytes(4, "big") + it for number, it in replies)
    checksum = blake2b(bytes(16) + as_id(2) + summed, digest_size=16, usedforsecurity=False)
    assert found["checksum"] == checksum.digest()
    table, grace_end = found["image"]["table"], 7 + settings["failover_grace_ms"] * 1_000_000
    assert (table["flags"], table["term"], table["failover_grace_end"]) == (1, 4, grace_end)
    assert table["last_token"] == settings["token_floor"] + 1
    assert [(it["number"], it["flags"]) for it in table["connections"]] == [(6, 4), (7, 5)]
    assert table["connections"][0]["details"] == runs[0]["body"]["details"]
    assert [(it["request_id"], it["keys"]) for it in table["tickets"]] == [
        (1, [b"a"]),
        (2, [b"b", b"c"]),
    ]
