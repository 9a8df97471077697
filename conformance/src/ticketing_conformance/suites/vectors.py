"""The `vectors` suite, which checks every client's codec against the golden vectors.

The client must encode each request and decode each reply. With the feature `codec_both`, it must
also do the reverse. A further test converts each frame from bytes to fields and back, using the
client for one conversion and the spec's codec for the other.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from ticketing_spec.codec import Malformed, decode, encode

from ticketing_conformance.adapters.languages import Language
from ticketing_conformance.adapters.process import Adapter, AdapterBroken, Answer
from ticketing_conformance.adapters.values import Value, as_list, parse_value
from ticketing_conformance.results import Result
from ticketing_conformance.script.context import frame_fields
from ticketing_conformance.streams import the_spec
from ticketing_conformance.suites.resources import Tools

SUITE = "vectors"
FAILURES_SHOWN_MAX = 8
HEAD_FIELDS = ("id", "frame", "hash", "dir", "flags", "why", "wire", "error", "layer", "answer")
ID_FIELDS = ("request_id", "acquire_id", "echo")
# A client counts its ids up from 1, so it may keep them in a double.
EXACT_ID_MAX = 2**53 - 1
HASH_VERBS = {"client_mac": "mac", "proof": "proof", "client_nonce": "nonce"}


class VectorError(ValueError):
    """A vector file is invalid. The message starts with the file name and line number."""


@dataclass(frozen=True)
class Vector:
    """A test vector: its header lines and its fields."""

    head: dict[str, str]
    fields: dict[str, Value]

    @property
    def id(self) -> str:
        """The vector's id."""
        return self.head["id"]

    @property
    def what(self) -> str:
        """The name of the vector's frame or hash."""
        return self.head.get("frame") or self.head["hash"]


@dataclass
class Check:
    """A test that applies the same check to a group of test vectors.

    The vectors in a group come from the same file and cover the same frame type or hash.
    """

    id: str
    about: str
    run: Callable[[Adapter, Vector], str]
    """Checks the client against one vector. Returns an error message, or "" on success."""
    needs: frozenset[str] = frozenset()
    vectors: list[Vector] = field(default_factory=list)


def parse_vectors(text: str, name: str) -> list[Vector]:
    """Parse the contents of a test vector file, raising VectorError if they are invalid."""
    vectors: list[Vector] = []
    head: dict[str, str] = {}
    fields: dict[str, Value] = {}
    for number, line in enumerate([*text.splitlines(), ""], 1):
        if line.startswith("#"):
            continue
        if not line:
            if head:
                vectors.append(Vector(head, fields))
            head, fields = {}, {}
            continue
        key, colon, value = line.partition(":")
        if not colon or key in head or key in fields:
            raise VectorError(f"{name}:{number}: no new `name: value`: {line[:60]!r}")
        if key in HEAD_FIELDS and (key == "id" or "result" not in fields):
            head[key] = value.strip()
        else:
            fields[key] = parse_value(value.strip())
    if not vectors:
        raise VectorError(f"{name}: no vectors")
    return vectors


def load_checks(path: Path) -> list[Check]:
    """Return the tests for a vector file."""
    checks: dict[str, Check] = {}
    for vector in parse_vectors(path.read_text(encoding="utf-8"), path.name):
        for way in _ways(vector):
            test_id = f"{SUITE}/{path.stem}.{vector.what}.{way.name}"
            check = checks.setdefault(test_id, Check(test_id, way.about, way.run, way.needs))
            check.vectors.append(vector)
    return list(checks.values())


def run_check(check: Check, language: Language, tools: Tools) -> Result:
    """Check one client against a group of test vectors, and report the first few failures."""
    wrong: list[str] = []
    outcome = "passed"
    try:
        adapter = tools.adapters.get(language)
        for vector in check.vectors:
            reason = check.run(adapter, vector)
            if reason:
                wrong.append(f"{vector.id} ({vector.head['why']}): {reason}")
                outcome = "failed"
    except AdapterBroken as error:
        wrong.append(str(error))
        outcome = "broken"
    more = len(wrong) - FAILURES_SHOWN_MAX
    shown = wrong[:FAILURES_SHOWN_MAX] + ([f"and {more} more"] if more > 0 else [])
    return Result("", "", "", outcome, reason="\n".join(shown))


@dataclass(frozen=True)
class _Way:
    name: str
    about: str
    run: Callable[[Adapter, Vector], str]
    needs: frozenset[str] = frozenset()


_BOTH = frozenset({"codec_both"})


def _ways(vector: Vector) -> list[_Way]:
    if "hash" in vector.head:
        if vector.what not in HASH_VERBS:
            return []
        return [_Way("hash", f"the {vector.what} of given inputs", _check_hash)]
    own = vector.head["dir"] == "client"
    if "error" in vector.head:
        needs = _BOTH if own else frozenset()
        return [_Way("refuse", "bytes that no correct peer sends are refused", _refuse, needs)]
    if vector.what == "greeting":
        return [_Way("decode", "a greeting is read", _decode)]
    encoding = _Way("encode", "fields become these bytes", _encode, frozenset() if own else _BOTH)
    decoding = _Way("decode", "bytes become these fields", _decode, _BOTH if own else frozenset())
    again = _Way("again", "what was decoded becomes the same bytes again", _again)
    tolerated = "tolerated" in vector.head["flags"].split()
    # Clients must accept frames that are flagged `tolerated`, but must never send them. For these
    # frames, only decoding is tested.
    return [decoding] if tolerated else [encoding, decoding, again]


def _check_hash(adapter: Adapter, vector: Vector) -> str:
    verb = HASH_VERBS[vector.what]
    inputs = {name: value for name, value in vector.fields.items() if name != "result"}
    answer = adapter.ask(verb, inputs)
    got = answer.fields.get(verb)
    if answer.status == "ok" and got == vector.fields["result"]:
        return ""
    return f"expected {vector.fields['result']!r}, got {answer.text()}"


def _frame(vector: Vector) -> dict[str, Value]:
    return {"dir": vector.head["dir"], "frame": vector.what}


def _may_leave_out(vector: Vector, answer: Answer) -> bool:
    """Return whether the adapter declined a vector with an id that no client ever reaches."""
    ids = (vector.fields.get(name) for name in ID_FIELDS)
    is_huge = any(isinstance(value, int) and value > EXACT_ID_MAX for value in ids)
    return is_huge and answer.status == "unsupported"


def _ask_encode(adapter: Adapter, vector: Vector) -> Answer:
    return adapter.ask("encode", {**_frame(vector), **vector.fields})


def _encode(adapter: Adapter, vector: Vector) -> str:
    answer = _ask_encode(adapter, vector)
    if _may_leave_out(vector, answer):
        return ""
    if answer.status == "ok" and answer.fields.get("wire") == bytes.fromhex(vector.head["wire"]):
        return ""
    return f"expected wire {vector.head['wire']}, got {answer.text()}"


def _ask_decode(adapter: Adapter, vector: Vector) -> Answer:
    order: dict[str, Value] = {
        "dir": vector.head["dir"],
        "wire": bytes.fromhex(vector.head["wire"]),
    }
    if vector.what == "greeting":
        order["frame"] = "greeting"
    return adapter.ask("decode", order)


def _decoded(vector: Vector, answer: Answer) -> tuple[dict[str, Value], str]:
    fields = dict(answer.fields)
    if answer.status != "ok" or fields.pop("frame", None) != vector.what:
        return {}, f"{vector.head['wire']} was not decoded: {answer.text()}"
    if "keys" in fields:
        fields["keys"] = list(as_list(fields["keys"]))
    return fields, ""


def _decode(adapter: Adapter, vector: Vector) -> str:
    answer = _ask_decode(adapter, vector)
    if _may_leave_out(vector, answer):
        return ""
    fields, wrong = _decoded(vector, answer)
    expected = {name: value for name, value in vector.fields.items() if name != "magic"}
    if wrong or fields == expected:
        return wrong
    return f"expected {expected!r}, got {fields!r}"


def _again(adapter: Adapter, vector: Vector) -> str:
    """Check that a frame survives a round trip from bytes to fields and back.

    The client performs one of the two conversions, and the spec's codec performs the other.
    """
    try:
        return _there_and_back(adapter, vector)
    except Malformed as error:
        return f"the spec's codec refuses what the adapter made: {error}"


def _there_and_back(adapter: Adapter, vector: Vector) -> str:
    direction, wire = vector.head["dir"], bytes.fromhex(vector.head["wire"])
    answer = (_ask_decode if direction == "server" else _ask_encode)(adapter, vector)
    if _may_leave_out(vector, answer):
        return ""
    if direction == "server":
        fields, wrong = _decoded(vector, answer)
        if wrong:
            return wrong
        back = encode(the_spec(), direction, vector.what, frame_fields(fields))
    else:
        got = answer.fields.get("wire")
        if not isinstance(got, bytes):
            return f"not encoded: {answer.text()}"
        name, read = decode(the_spec(), direction, got)
        back = encode(the_spec(), direction, name, read)
    return "" if back == wire else f"expected {wire.hex()}, got {back.hex()}"


def _refuse(adapter: Adapter, vector: Vector) -> str:
    answer = _ask_decode(adapter, vector)
    if answer.status == "err" and answer.fields.get("kind") == "malformed":
        return ""
    return f"{vector.head['wire']} must be refused ({vector.head['error']}): {answer.text()}"
