"""Tests that `check` reports where each spec error is and what is allowed there."""

import copy
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from ticketing_spec.check import (
    check_file,
    reference_problems,
    schema_problems,
    semantic_problems,
)
from ticketing_spec.model import SPEC_DIR, build_spec, read_toml

DATA, RAW = read_toml(SPEC_DIR / "ticketing.toml")
type Raw = dict[str, Any]


def problems(change: Callable[[Raw], None]) -> list[str]:
    raw = copy.deepcopy(RAW)
    change(raw)
    for find in (schema_problems, reference_problems):
        found = list(find(raw))
        if found:
            return found
    return list(semantic_problems(build_spec("ticketing.toml", DATA, raw)))


@pytest.mark.parametrize(
    "name", ["ticketing.toml", "version3.toml", "frozen/v4.toml", "frozen/v5.toml"]
)
def test_the_spec_itself_is_sound(name: str) -> None:
    assert check_file(SPEC_DIR / name) == []


def frame(raw: Raw, direction: str, name: str) -> Raw:
    return next(f for f in raw["frame"] if (f["direction"], f["name"]) == (direction, name))


def field(raw: Raw, direction: str, name: str, wanted: str) -> Raw:
    return next(f for f in frame(raw, direction, name)["fields"] if f["name"] == wanted)


def named(raw: Raw, table: str, name: str) -> Raw:
    return next(e for e in raw[table] if name in (e.get("name"), e.get("id")))


SCHEMA_CASES: list[tuple[Callable[[Raw], Any], str]] = [
    (lambda r: r.pop("frame"), "the file: lacks frame; expected protocol, "),
    (lambda r: r.update(frames=[]), "the file: has frames; expected only "),
    (
        lambda r: frame(r, "client", "acquire").update(op="a"),
        'frame client acquire, op: is "a"; expected a string that matches ^[A-Z]$',
    ),
    (
        lambda r: field(r, "client", "acquire", "wait_ms").update(type="u24"),
        'frame client acquire, fields wait_ms, type: is "u24"; expected one of u8, u16',
    ),
    (
        lambda r: field(r, "client", "acquire", "wait_ms").update(origin="clock"),
        'fields wait_ms, origin: is "clock"; expected one of caller, constant',
    ),
    (
        lambda r: named(r, "error", "bad_frame").update(code=0),
        "error bad_frame, code: is 0; expected 1 or more",
    ),
    (
        lambda r: named(r, "error", "bad_frame").update(code=256),
        "error bad_frame, code: is 256; expected 255 or less",
    ),
    (
        lambda r: named(r, "error", "bad_frame").update(closes="yes"),
        'error bad_frame, closes: is "yes"; expected boolean',
    ),
    (
        lambda r: named(r, "limit", "key_bytes_max").update(value=-1),
        "value: is -1; expected 0 or more",
    ),
    (
        lambda r: r["requirement"][0].update(id="REQ-FRAME"),
        'requirement REQ-FRAME, id: is "REQ-FRAME"; expected a string that matches',
    ),
    (lambda r: r["requirement"][0].update(text="no sentence"), "expected a string that matches"),
    (
        lambda r: r["protocol"].update(header=["op:u8"]),
        'protocol, header: is ["op:u8"]; expected ["op',
    ),
]

REFERENCE_CASES: list[tuple[Callable[[Raw], Any], str]] = [
    (
        lambda r: field(r, "client", "acquire", "lease_ms").update(min="lease_mn"),
        "client acquire, field lease_ms: min is 'lease_mn'; expected a number or a limit's name",
    ),
    (
        lambda r: r["preamble"][0]["fields"][0].update(const="magic"),
        "server greeting, field magic: const is 'magic'; expected the name of a context",
    ),
    (
        lambda r: field(r, "client", "hello", "mac").pop("size"),
        "client hello, field mac: type bytes has no size",
    ),
]

SEMANTIC_CASES: list[tuple[Callable[[Raw], Any], str]] = [
    (
        lambda r: frame(r, "client", "release").update(op="A"),
        "client op A appears 2 times; expected once",
    ),
    (
        lambda r: frame(r, "client", "release").update(name="acquire"),
        "client frame acquire appears 2",
    ),
    (
        lambda r: r["requirement"].append(r["requirement"][0]),
        "requirement REQ-FRAME-HEADER appears 2",
    ),
    (lambda r: named(r, "error", "forbidden").update(code=1), "error code 1 appears 2 times"),
    (
        lambda r: named(r, "timer", "drain_timeout_ms").update(name="drain_timeout"),
        "timer drain_timeout: the name lacks its unit 'ms'; expected one with _ms",
    ),
    (
        lambda r: named(r, "limit", "key_bytes_min").update(value=200),
        "key_bytes_min is 200, above its maximum 128",
    ),
    (
        lambda r: frame(r, "client", "acquire")["fields"].reverse(),
        "client acquire, field key: the tail must be the last field",
    ),
    (
        lambda r: field(r, "server", "welcome", "keepalive_s").update(min=5000),
        "server welcome, field keepalive_s: min 5000 is above max 3600",
    ),
    (
        lambda r: field(r, "server", "welcome", "keepalive_s").update(max=65536),
        "max 65536 does not fit into u16",
    ),
    (
        lambda r: field(r, "server", "welcome", "role").update(enum="rolle"),
        "enum is 'rolle'; expected one of drop, error, mode, role",
    ),
    (lambda r: field(r, "server", "welcome", "role").update(type="u16"), "type u16; expected u8"),
    (lambda r: r["preamble"][0]["fields"][0].update(size=7), "size is 7; expected 6 as its const"),
    (
        lambda r: field(r, "client", "acquire", "key").update(refusal="bad_key"),
        "refusal is 'bad_key'; expected the name of an error",
    ),
    (
        lambda r: field(r, "client", "hello", "label").update(forbidden="20"),
        "forbidden bytes are set on a label; expected a key or keys",
    ),
    (lambda r: frame(r, "client", "ping").pop("replies"), "client ping: has no replies"),
    (lambda r: frame(r, "server", "ping").update(replies=["ping"]), "server ping: has replies"),
    (
        lambda r: frame(r, "client", "ping").update(replies=["pong"]),
        "client ping: reply 'pong' is not a server frame; expected cancelled, ",
    ),
    (
        lambda r: named(r, "limit", "key_bytes_max").update(value=240),
        "client acquire: may have 259 bytes; a frame with one key is limited to 255",
    ),
    (
        lambda r: named(r, "limit", "set_keys_max").update(value=600),
        "client acquire_set: its body may have 77417 bytes; the limit is 65535",
    ),
    (
        lambda r: r["preamble"][0]["fields"].append(field(r, "client", "acquire", "key")),
        "preamble greeting has a tail key; expected fixed fields",
    ),
    (
        lambda r: r["requirement"][0].update(text="It works. It does. Really well indeed."),
        "requirement REQ-FRAME-HEADER: has several sentences",
    ),
    (lambda r: r["requirement"][0].update(text="It is so."), "expected a full sentence"),
    (
        lambda r: r["requirement"][0].update(text="A peer should send whole frames only."),
        "a MUST says 'should'",
    ),
    (
        lambda r: named(r, "malformed", "zero-lease").update(error="bad"),
        "malformed zero-lease: error is 'bad'; expected the name of an error",
    ),
    (
        lambda r: named(r, "malformed", "zero-lease").update(spoil="lease_none"),
        "malformed zero-lease: spoil is 'lease_none'; expected one of truncate, ",
    ),
    (
        lambda r: named(r, "malformed", "second-hello").update(spoil="op"),
        "malformed second-hello: a case of layer state has a spoil",
    ),
    (
        lambda r: named(r, "digest", "proof")["parts"].append("context:nothing"),
        "digest proof: 'context:nothing' names no context",
    ),
    (
        lambda r: named(r, "digest", "proof")["parts"].append("welcome.colour"),
        "digest proof: 'welcome.colour' names no field; expected frame.field",
    ),
    (
        lambda r: named(r, "digest", "proof").pop("key"),
        "digest proof: HMAC-SHA-256 has keyed=False",
    ),
    (
        lambda r: named(r, "machine", "ticket")["transitions"][0].update(to="kept"),
        "machine ticket: 'kept' is not one of held, ended",
    ),
    (
        lambda r: named(r, "machine", "ticket")["states"].append(
            {"name": "limbo", "about": "no way"}
        ),
        "machine ticket: state limbo is never reached from held",
    ),
    (
        lambda r: named(r, "machine", "ticket")["transitions"].append(
            named(r, "machine", "ticket")["transitions"][0]
        ),
        "machine ticket, transition held on same owner repeats its acquire request appears 2 times",
    ),
]


@pytest.mark.parametrize(
    ("change", "message"),
    SCHEMA_CASES + REFERENCE_CASES + SEMANTIC_CASES,
    ids=[re.sub(r"\W+", "-", m)[:50] for _, m in SCHEMA_CASES + REFERENCE_CASES + SEMANTIC_CASES],
)
def test_a_mistake_is_named(change: Callable[[Raw], None], message: str) -> None:
    found = problems(change)
    assert [p for p in found if message in p], found


def test_an_invalid_or_missing_file_is_reported(tmp_path: Path) -> None:
    path = tmp_path / "broken.toml"
    path.write_text("limit = [")
    assert check_file(path)[0].startswith("broken.toml: is not toml: ")
    assert check_file(tmp_path / "none.toml") == [
        "none.toml: can't be read: No such file or directory"
    ]


def test_a_wrong_layer_is_found_by_the_generator(tmp_path: Path) -> None:
    """Vector generation fails if a malformed frame is labelled with the wrong layer.

    For each malformed frame, the spec states which protocol layer must reject it.
    """
    from ticketing_spec import vectors
    from ticketing_spec.model import SpecError, read_spec

    text = (SPEC_DIR / "ticketing.toml").read_text()
    path = tmp_path / "ticketing.toml"
    path.write_text(
        text.replace(
            '"empty-key", side = "client", layer = "frame"',
            '"empty-key", side = "client", layer = "body"',
        )
    )
    with pytest.raises(SpecError, match="malformed empty-key: layer is 'body', but acquire"):
        vectors.files(read_spec(path))


@pytest.mark.parametrize("rule", ["REQ-NO-SUCH", "REQ-GRANT-FIFO", "REQ-EVENT-QUIET"])
def test_only_a_must_rule_for_clients_can_be_core(rule):
    found = problems(lambda raw: raw["core"].append({"id": rule}))
    assert found == [f"core: has {rule}; expected the id of a MUST rule for clients"]
