"""Tests the codec, the vectors and the page of the stored and peer formats."""

import json
from pathlib import Path
from typing import Any

import pytest
from ticketing_spec.codec import Malformed
from ticketing_spec.formats import codec, log, page
from ticketing_spec.formats.model import FILE, load_formats
from ticketing_spec.formats.vectors import parsed
from ticketing_spec.model import SPEC_DIR, SpecError

FORMATS = load_formats()
VECTORS = json.loads((SPEC_DIR / "vectors" / "formats.json").read_text())["vectors"]
CHECKED = [it for it in VECTORS if it["layout"] in ("identity", "replaced", "snapshot", "frame")]


def decode(layout: str, data: bytes) -> codec.Values:
    if layout == "segment":
        return log.decode_segment(FORMATS, data)
    if layout == "frame":
        return codec.decode_frame(FORMATS, data)
    if layout != "handshake":
        return codec.decode(FORMATS, layout, data)
    messages = []
    while data:
        end = 8 + int.from_bytes(data[:4], "big")
        messages.append(codec.decode_frame(FORMATS, data[:end]))
        data = data[end:]
    return {"messages": messages}


def test_the_vectors_decode_to_their_fields_and_cover_every_layout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    seen, read = set(), codec.Reader.layout

    def spy(reader: codec.Reader, name: str) -> codec.Values:
        seen.add(name)
        return read(reader, name)

    monkeypatch.setattr(codec.Reader, "layout", spy)
    for vector in VECTORS:
        fields = parsed(vector["fields"])
        fields.pop("secret", None)
        assert decode(vector["layout"], bytes.fromhex(vector["wire"])) == fields, vector["id"]
    # The closing marker is only ever compared with its encoding.
    assert seen | {"closing"} == set(FORMATS.layouts)
    for name in ("record", "entry", "run", "command", "frame"):
        assert all(f'"{it.name}"' in json.dumps(VECTORS) for it in FORMATS.enums[name])


@pytest.mark.parametrize("vector", CHECKED, ids=lambda it: it["id"])
def test_a_change_of_any_byte_or_of_the_size_is_rejected(vector: dict[str, Any]) -> None:
    wire = bytes.fromhex(vector["wire"])
    changed = [wire[:at] + bytes([wire[at] ^ 1]) + wire[at + 1 :] for at in range(len(wire))]
    for data in (wire[:-1], wire + b"\0", *changed):
        with pytest.raises(Malformed):
            decode(vector["layout"], data)


def test_padding_before_a_later_group_is_ignored() -> None:
    (wire,) = (bytes.fromhex(it["wire"]) for it in VECTORS if it["id"] == "segment/closed")
    assert decode("segment", wire[:4_000] + b"?" + wire[4_001:]) == decode("segment", wire)


@pytest.mark.parametrize("at", [20, 80, 89, 4_200, 8_000, 8_200, 12_287])
def test_damage_to_a_segment_is_rejected(at: int) -> None:
    (wire,) = (bytearray.fromhex(it["wire"]) for it in VECTORS if it["id"] == "segment/closed")
    wire[at] ^= 1
    with pytest.raises(Malformed):
        decode("segment", bytes(wire))


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ('count = "ousted_count"', 'count = "pending"', "succession, ousted: count 'pending'"),
        ('type = "i64"', 'type = "i65"', "clock, unix_ms: type 'i65'"),
        ("value = 25,", "value = 24,", "enum frame has a value twice"),
        ('layout = "clock"', 'layout = "watch"', "layout 'watch' is unknown"),
        ("optional = true", "optinal = true", "optinal"),
    ],
)
def test_a_mistake_in_the_file_is_named(old: str, new: str, message: str, tmp_path: Path) -> None:
    (tmp_path / FILE).write_bytes(
        (SPEC_DIR / FILE).read_bytes().replace(old.encode(), new.encode())
    )
    with pytest.raises(SpecError, match=message):
        load_formats(tmp_path)


def test_the_page_must_show_every_layout() -> None:
    template = (SPEC_DIR / "formats.md.tmpl").read_text("utf-8")
    with pytest.raises(SpecError, match="no marker shows member"):
        page.render(FORMATS, template.replace("{{ layouts member }}", ""), "")
