"""Converts the fields of the spec's stored and peer formats to the server's values."""

import json
from collections.abc import Iterable

from ticketing_server.raft import messages
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.messages import Entry, HardState, Snapshot
from ticketing_server.raft.succession import Succession
from ticketing_server.storage import records
from ticketing_server.storage.identity import Identity
from ticketing_server.storage.wal import Replay
from ticketing_spec.formats import codec
from ticketing_spec.formats.codec import Values
from ticketing_spec.formats.model import load_formats
from ticketing_spec.formats.vectors import parsed
from ticketing_spec.model import SPEC_DIR

FORMATS = load_formats()
VECTORS: dict[str, tuple[bytes, Values]] = {
    vector["id"]: (bytes.fromhex(vector["wire"]), parsed(vector["fields"]))
    for vector in json.loads((SPEC_DIR / "vectors" / "formats.json").read_text())["vectors"]
}


def names(layout: str) -> list[str]:
    found = [name for name in VECTORS if name.startswith(f"{layout}/")]
    assert found
    return found


def identity(fields: Values) -> Identity:
    cluster_id = fields["cluster_id"] if fields["has_cluster"] else b""
    return Identity(fields["node_id"], cluster_id, fields["has_log"], fields["log_id"])


def succession(fields: Values) -> Succession:
    return Succession(fields["cluster_id"], tuple(fields["ousted"]), tuple(fields["pending"]))


def configuration(fields: Values) -> Configuration:
    members = tuple((member["slot"], member["node_id"]) for member in fields["members"])
    return Configuration(fields["cluster_id"], members, fields.get("slots", len(members)))


def snapshot(fields: Values) -> Snapshot:
    return Snapshot(fields["index"], fields["term"], fields["stamp"], configuration(fields))


def entry(fields: Values) -> Entry:
    (layout,) = (it.layout for it in FORMATS.enums["entry"] if it.name == fields["kind"])
    payload = codec.encode(FORMATS, layout, fields["payload"])
    kind = getattr(messages, fields["kind"].upper())
    return Entry(fields["index"], fields["term"], kind, fields["stamp"], payload)


def record(fields: Values) -> records.Record:
    body = fields["body"]
    if fields["type"] == "entry":
        return entry(body)
    if fields["type"] == "hard_state":
        return HardState(body["term"], body["vote"] if body["has_voted"] else None)
    kind = records.MARK if fields["type"] == "mark" else records.INSTALL
    return kind, records.Mark(snapshot(body), body["file_bytes"], body["file_crc"])


def replay(segments: Iterable[Values]) -> Replay:
    """Return what the server should find in a log that has these segments."""
    found = Replay()
    for segment in segments:
        for group in segment["groups"]:
            for fields in group["records"]:
                found.apply(record(fields), segment["segment"])
    return found
