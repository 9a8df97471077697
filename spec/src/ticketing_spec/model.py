"""The spec model: dataclasses loaded from a TOML file.

The model also provides derived values, such as frame sizes.
"""

import hashlib
import re
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

SPEC_DIR = Path(__file__).resolve().parents[2]
SPEC_FILES = {"ticketing": "ticketing.toml", "version3": "version3.toml"}
HEADER_BYTES = 3
INTEGER_BYTES = {"u8": 1, "u16": 2, "u32": 4, "u64": 8}
TAIL_TYPES = ("key", "keys", "holders", "label", "address", "text")
HOLDER_FIELDS = (("token", 8), ("limit", 2), ("remaining_ms", 4), ("label_length", 1))
"""The names and sizes of the integers that precede the label in each entry of a `holders` list."""
HOLDER_FIXED_BYTES = sum(size for _, size in HOLDER_FIELDS)


class SpecError(Exception):
    """Raised if the spec or a command-line argument is invalid.

    The message shows the invalid value and the allowed values.
    """


@dataclass(frozen=True)
class Constant:
    """A named numeric constant with a unit, such as a limit, default or timer."""

    group: str
    name: str
    value: int
    unit: str
    side: str
    about: str


@dataclass(frozen=True)
class Context:
    """A constant string that peers hash or compare, such as the greeting's magic bytes."""

    name: str
    data: bytes
    about: str


@dataclass(frozen=True)
class EnumValue:
    value: int
    name: str
    about: str


@dataclass(frozen=True)
class Enum:
    """The possible values of a one-byte field."""

    name: str
    about: str
    values: tuple[EnumValue, ...]

    def name_of(self, value: int) -> str | None:
        return next((v.name for v in self.values if v.value == value), None)


@dataclass(frozen=True)
class Digest:
    """A hash definition: its ordered inputs and its output length in bytes."""

    name: str
    algorithm: str
    keyed: bool
    size: int
    parts: tuple[str, ...]
    about: str


@dataclass(frozen=True)
class ErrorCode:
    code: int
    name: str
    kind: str
    closes: bool
    retry: str
    when: str


@dataclass(frozen=True)
class Requirement:
    """A testable protocol rule."""

    id: str
    side: str
    level: str
    text: str

    @property
    def area(self) -> str:
        return self.id.split("-")[1]


@dataclass(frozen=True)
class CoreRule:
    """Marks a rule that every client needs for safety or interoperability."""

    id: str
    only_with: str
    """The adapter feature without which the rule doesn't apply, or "" if it always applies."""
    by_reading: bool
    """Whether the rule must be checked by reading the code, because no case can observe it."""


@dataclass(frozen=True)
class MalformedCase:
    """A kind of malformed frame, and the decoding stage at which it must be rejected.

    `spoil` names the function in `ticketing_spec.spoil` that generates such frames. It is None if
    the error can't be reproduced with a single frame.
    """

    id: str
    side: str
    layer: str
    spoil: str | None
    error: str | None
    why: str


@dataclass(frozen=True)
class Transition:
    source: str
    on: str
    target: str
    does: str


@dataclass(frozen=True)
class Machine:
    """A state machine. The first state is the initial one."""

    name: str
    about: str
    states: tuple[tuple[str, str], ...]
    transitions: tuple[Transition, ...]


@dataclass(frozen=True)
class Metric:
    name: str
    type: str
    labels: tuple[str, ...]
    about: str


@dataclass(frozen=True)
class Field:
    """A field in a frame.

    For an integer field, `min` and `max` limit the value. For a key set or a list of holders,
    they limit the number of entries. For any other type, they limit the length.
    """

    name: str
    type: str
    size: int | None
    min: int
    max: int
    unit: str
    enum: str | None
    const: bytes | None
    forbidden: bytes
    """Bytes that a key must not contain."""
    refusal: str | None
    """The error to return if the field's value is invalid. If this is None, an invalid value closes
    the connection."""
    utf8_since: int | None
    """The lowest version of a hello whose label may be UTF-8. Other labels are ASCII."""
    origin: str
    about: str

    @property
    def is_tail(self) -> bool:
        return self.type in TAIL_TYPES

    @property
    def is_integer(self) -> bool:
        return self.type in INTEGER_BYTES


@dataclass(frozen=True)
class Frame:
    """The definition of a frame, or of a preamble if `op` is None. Preambles have no header."""

    op: int | None
    name: str
    direction: str
    about: str
    replies: tuple[str, ...]
    fields: tuple[Field, ...]
    key_bytes: tuple[int, int]
    """The minimum and maximum key lengths, which also limit a key set's encoded size."""
    label_bytes_max: int
    """The maximum label length, which limits the encoded size of a list of holders."""

    @property
    def op_char(self) -> str:
        return "" if self.op is None else chr(self.op)

    @property
    def tail(self) -> Field | None:
        return self.fields[-1] if self.fields and self.fields[-1].is_tail else None

    @cached_property
    def fixed_bytes(self) -> int:
        return sum(f.size or 0 for f in self.fields)

    @cached_property
    def body_bytes(self) -> tuple[int, int]:
        """The minimum and maximum body length."""
        tail = self.tail
        if tail is None:
            return self.fixed_bytes, self.fixed_bytes
        low, high = tail.min, tail.max
        if tail.type == "keys":
            low = 1 + tail.min * (1 + self.key_bytes[0])
            high = 1 + tail.max * (1 + self.key_bytes[1])
        elif tail.type == "holders":
            low = tail.min * HOLDER_FIXED_BYTES
            high = tail.max * (HOLDER_FIXED_BYTES + self.label_bytes_max)
        return self.fixed_bytes + low, self.fixed_bytes + high

    def offsets(self) -> list[tuple[int, Field]]:
        """Return each field with its offset in the body."""
        result, offset = [], 0
        for field in self.fields:
            result.append((offset, field))
            offset += field.size or 0
        return result


@dataclass(frozen=True)
class Spec:
    """The specification for one protocol version, loaded from a TOML file."""

    file: str
    digest: str
    raw: Mapping[str, Any]
    name: str
    version: int
    min_version: int
    constants: tuple[Constant, ...]
    contexts: tuple[Context, ...]
    enums: tuple[Enum, ...]
    errors: tuple[ErrorCode, ...]
    digests: tuple[Digest, ...]
    preambles: tuple[Frame, ...]
    frames: tuple[Frame, ...]
    requirements: tuple[Requirement, ...]
    malformed: tuple[MalformedCase, ...]
    machines: tuple[Machine, ...]
    metrics: tuple[Metric, ...]
    core: tuple[CoreRule, ...] = ()
    variables: tuple[str, ...] = ()
    """The environment variables that are not settings of a server."""

    def constant(self, name: str) -> int:
        for constant in self.constants:
            if constant.name == name:
                return constant.value
        raise KeyError(f"{self.file} has no constant named {name!r}")

    def context(self, name: str) -> bytes:
        for context in self.contexts:
            if context.name == name:
                return context.data
        raise KeyError(f"{self.file} has no context named {name!r}")

    def enum(self, name: str) -> Enum:
        """Return the named enum. The special name `error` returns the error codes."""
        if name == "error":
            values = tuple(EnumValue(e.code, e.name, e.when) for e in self.errors)
            return Enum("error", "What went wrong.", values)
        return next(e for e in self.enums if e.name == name)

    def digest_of(self, name: str) -> Digest:
        return next(d for d in self.digests if d.name == name)

    def frames_of(self, direction: str) -> tuple[Frame, ...]:
        return tuple(f for f in self.frames if f.direction == direction)

    def frame(self, direction: str, name: str) -> Frame:
        for frame in self.frames:
            if frame.direction == direction and frame.name == name:
                return frame
        names = ", ".join(f.name for f in self.frames_of(direction))
        raise KeyError(f"no {direction} frame is named {name!r}; choose from: {names}")

    def preamble(self, name: str) -> Frame:
        for preamble in self.preambles:
            if preamble.name == name:
                return preamble
        names = ", ".join(p.name for p in self.preambles)
        raise KeyError(f"no preamble is named {name!r}; choose from: {names}")


def load_spec(
    name: str = "ticketing", directory: Path = SPEC_DIR, version: int | None = None
) -> Spec:
    """Load the current spec, or the version 3 spec if `name` is "version3".

    `version` selects an earlier version that the file describes, such as 4.

    Raise SpecError if the file is missing or isn't valid TOML. Use `ticketing_spec.check` to find
    other errors.
    """
    if name not in SPEC_FILES:
        raise SpecError(f"no spec is named {name!r}; choose from: {', '.join(SPEC_FILES)}")
    return read_spec(directory / SPEC_FILES[name], version)


def load_version(version: int) -> Spec:
    """Load the spec of any protocol version. Raise SpecError if there is no such version."""
    return load_spec("version3" if version == 3 else "ticketing", version=version)


def read_spec(path: Path, version: int | None = None) -> Spec:
    """Read a spec file. Raise SpecError if the file is missing or isn't valid TOML."""
    data, raw = read_toml(path)
    return build_spec(path.name, data, view(raw, version))


def read_toml(path: Path) -> tuple[bytes, dict[str, Any]]:
    try:
        data = path.read_bytes()
    except OSError as error:
        raise SpecError(f"{path.name}: can't be read: {error.strerror}") from error
    try:
        return data, tomllib.loads(data.decode())
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise SpecError(f"{path.name}: is not toml: {error}") from error


def view(raw: Mapping[str, Any], version: int | None = None) -> dict[str, Any]:
    """Return the parts of a spec file that belong to one version, by default the highest.

    Raise SpecError if the file does not describe that version.
    """
    low, high = raw["protocol"]["min_version"], raw["protocol"]["version"]
    wanted = high if version is None else version
    if not low <= wanted <= high:
        raise SpecError(f"the spec has no version {wanted}; expected {low} to {high}")

    def belongs(entry: Any) -> bool:
        if not isinstance(entry, dict):
            return True
        return bool(entry.get("since", wanted) <= wanted <= entry.get("until", wanted))

    def pruned(value: Any) -> Any:
        if isinstance(value, list):
            return [pruned(entry) for entry in value if belongs(entry)]
        if isinstance(value, Mapping):
            return {
                name: pruned(inner)
                for name, inner in value.items()
                if name != "until" and not (name == "utf8_since" and inner > wanted)
            }
        return value

    result: dict[str, Any] = pruned(raw)
    result["protocol"]["version"] = wanted
    return result


def build_spec(file: str, data: bytes, raw: dict[str, Any]) -> Spec:
    constants = tuple(
        Constant(
            group,
            c["name"],
            c["value"],
            c.get("unit", "ms" if group == "timer" else ""),
            c.get("side", "both"),
            c["about"],
        )
        for group in ("limit", "default", "timer")
        for c in raw.get(group, [])
    )
    contexts = tuple(
        Context(
            c["name"], bytes.fromhex(c["hex"]) if "hex" in c else c["text"].encode(), c["about"]
        )
        for c in raw.get("context", [])
    )
    enums = tuple(
        Enum(
            e["name"],
            e["about"],
            tuple(EnumValue(v["value"], v["name"], v["about"]) for v in e["values"]),
        )
        for e in raw.get("enum", [])
    )
    errors = tuple(
        ErrorCode(
            e["code"], e["name"], e.get("kind", ""), e["closes"], e.get("retry", "none"), e["when"]
        )
        for e in raw.get("error", [])
    )
    digests = tuple(
        Digest(d["name"], d["algorithm"], "key" in d, d["bytes"], tuple(d["parts"]), d["about"])
        for d in raw.get("digest", [])
    )
    numbers = {c.name: c.value for c in constants}
    texts = {c.name: c.data for c in contexts}
    return Spec(
        file=file,
        digest=_digest(data),
        raw=raw,
        name=raw["protocol"]["name"],
        version=raw["protocol"]["version"],
        min_version=raw["protocol"]["min_version"],
        constants=constants,
        contexts=contexts,
        enums=enums,
        errors=errors,
        digests=digests,
        preambles=_frames(raw.get("preamble", []), numbers, texts),
        frames=_frames(raw.get("frame", []), numbers, texts),
        requirements=tuple(
            Requirement(r["id"], r["side"], r["level"], r["text"])
            for r in raw.get("requirement", [])
        ),
        malformed=tuple(
            MalformedCase(m["id"], m["side"], m["layer"], m.get("spoil"), m.get("error"), m["why"])
            for m in raw.get("malformed", [])
        ),
        machines=tuple(_machine(m) for m in raw.get("machine", [])),
        metrics=tuple(
            Metric(m["name"], m["type"], tuple(m["labels"]), m["about"])
            for m in raw.get("metric", [])
        ),
        core=tuple(
            CoreRule(c["id"], c.get("only_with", ""), c.get("by_reading", False))
            for c in raw.get("core", [])
        ),
        variables=tuple(raw.get("variable", [])),
    )


def _digest(data: bytes) -> str:
    """Identify what peers must agree on, which excludes metrics, core marks and variables."""
    data = re.sub(rb"(?ms)^metric = \[$.*?^\]$", b"", data)
    data = re.sub(rb"(?ms)^(?:core|variable) = \[$.*?^\]\n+", b"", data)
    return hashlib.sha256(data).hexdigest()[:16]


def _machine(table: Mapping[str, Any]) -> Machine:
    return Machine(
        table["name"],
        table["about"],
        tuple((s["name"], s["about"]) for s in table["states"]),
        tuple(Transition(t["from"], t["on"], t["to"], t["does"]) for t in table["transitions"]),
    )


def _frames(
    tables: Iterable[Mapping[str, Any]], numbers: Mapping[str, int], texts: Mapping[str, bytes]
) -> tuple[Frame, ...]:
    key_bytes = numbers.get("key_bytes_min", 1), numbers.get("key_bytes_max", 128)
    return tuple(
        Frame(
            op=ord(t["op"]) if "op" in t else None,
            name=t["name"],
            direction=t["direction"],
            about=t["about"],
            replies=tuple(t.get("replies", [])),
            fields=tuple(_field(f, numbers, texts) for f in t["fields"]),
            key_bytes=key_bytes,
            label_bytes_max=numbers.get("label_bytes_max", 0),
        )
        for t in tables
    )


def _field(
    table: Mapping[str, Any], numbers: Mapping[str, int], texts: Mapping[str, bytes]
) -> Field:
    def bound(name: str, default: int) -> int:
        value = table.get(name, default)
        return numbers[value] if isinstance(value, str) else int(value)

    kind = table["type"]
    size = INTEGER_BYTES.get(kind, table.get("size"))
    high = 2 ** (8 * INTEGER_BYTES[kind]) - 1 if kind in INTEGER_BYTES else size or 0
    low = 0 if kind in INTEGER_BYTES else high
    const = table.get("const")
    return Field(
        name=table["name"],
        type=kind,
        size=size,
        min=bound("min", low),
        max=bound("max", high),
        unit=table.get("unit", ""),
        enum=table.get("enum"),
        const=None if const is None else texts[const],
        forbidden=bytes.fromhex(table.get("forbidden", "")),
        refusal=table.get("refusal"),
        utf8_since=table.get("utf8_since"),
        origin=table["origin"],
        about=table["about"],
    )
