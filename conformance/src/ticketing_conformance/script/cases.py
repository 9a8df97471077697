"""Parses the test case scripting language (see CASES.md)."""

import itertools
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

CASE_SECONDS = 60.0

_ID = re.compile(r"[a-z0-9][a-z0-9-]*")
_VARIABLE = re.compile(r"[a-z_][a-z0-9_]*")
_FIELD = re.compile(r"([a-z_][a-z0-9_]*)(<=|>=|!=|!~|=|<|>|~)(.*)", re.DOTALL)
_TOKEN = re.compile(r'(?:"(?:[^"\\]|\\.)*"|\{[^{}]*\}|[^\s"])+')
_CLUSTER_START = ("cluster", "start")
_SMALL_DISK = re.compile(r"disk\d_mib")
# Each of these commands and fields requires a client feature. If a test case uses one, the feature
# is added to the case's requirements automatically.
_VERB_FEATURES = {"cancel", "contend", "events", "forget", "fork", "scope"}
_FIELD_FEATURES = {
    "detach": "detach",
    "cancel_after_ms": "cancel_after",
    "event_delay_ms": "slow_hook",
    "lease_ns": "fractional",
    "wait_ns": "fractional",
    "tls_ca": "tls",
    "tls_cert": "tls",
    "unix": "unix",
}
_HEADERS = ("about", "req", "needs", "api", "each", "timeout", "counts", "flags")


class ScriptError(ValueError):
    """A case file is invalid. The message starts with the file name and line number."""


@dataclass(frozen=True)
class Field:
    """A field such as `name=value` in a step or expected outcome.

    The value may contain unevaluated `{…}` expressions.
    """

    name: str
    operator: str
    value: str


@dataclass(frozen=True)
class Expectation:
    """A step's expected outcome: a status, plus conditions on the response fields."""

    status: str
    fields: tuple[Field, ...]


@dataclass(frozen=True)
class Step:
    """A script line. For a `repeat`, `block` holds the lines up to the matching `end`."""

    line: int
    text: str
    adapter: str
    words: tuple[str, ...]
    fields: tuple[Field, ...]
    expected: tuple[Expectation, ...]
    block: tuple[Step, ...] = ()
    is_official: bool = False
    """Whether the step checks a rule of the official libraries, so that `--core` leaves it out."""

    @property
    def verb(self) -> str:
        """The step's command name, which is its first word."""
        return self.words[0]


@dataclass(frozen=True)
class Case:
    """A test case with specific parameter values."""

    suite: str
    name: str
    path: Path
    line: int
    about: str
    requirements: tuple[str, ...]
    needs: frozenset[str]
    apis: frozenset[str] | None
    seconds: float
    flags: frozenset[str]
    parameters: tuple[tuple[str, str], ...]
    steps: tuple[Step, ...]
    soak_seconds: float
    machine: frozenset[str] = frozenset()
    """The capabilities that the test machine must have.

    `network` is the ability to simulate network partitions, and `disk` is the ability to create
    small disks that a test can fill up.
    """
    counts: tuple[tuple[str, str, str], ...] = ()
    """The variables that take a different value when the case runs as a soak test.

    Each is a (name, normal value, soak value) tuple.
    """
    is_core_form: bool = False
    """Whether the case was reduced for `--core`, where `unsupported` is a skip."""

    def at_length(self) -> Case:
        """Return a copy of this test case with the values and time limit for a soak test."""
        counts = tuple((name, soak, soak) for name, _, soak in self.counts)
        return replace(self, counts=counts, seconds=self.soak_seconds)

    @property
    def starts_server(self) -> bool:
        """Whether a real server takes part, and not only scripted ones."""
        return _starts_server(self.steps)

    @property
    def uses_version_3(self) -> bool:
        """Whether a server must listen for clients of protocol version 3."""
        return _uses_version_3(self.steps)

    @property
    def id(self) -> str:
        """The id: `suite/name`, followed by the parameters in brackets if there are any."""
        if not self.parameters:
            return f"{self.suite}/{self.name}"
        values = ",".join(f"{name}={value}" for name, value in self.parameters)
        return f"{self.suite}/{self.name}[{values}]"


def _starts_server(steps: tuple[Step, ...]) -> bool:
    return any(step.verb in ("server", "cluster") or _starts_server(step.block) for step in steps)


def _uses_version_3(steps: tuple[Step, ...]) -> bool:
    return any(
        any(item.name == "listen_v3" and item.value != "0" for item in step.fields)
        or _uses_version_3(step.block)
        for step in steps
    )


@dataclass
class _Draft:
    name: str
    line: int
    about: list[str] = field(default_factory=list)
    requirements: list[str] = field(default_factory=list)
    needs: set[str] = field(default_factory=set)
    apis: set[str] | None = None
    seconds: float = CASE_SECONDS
    soak_seconds: float = 0
    flags: set[str] = field(default_factory=set)
    counts: list[tuple[str, str, str]] = field(default_factory=list)
    each: list[tuple[str, list[str]]] = field(default_factory=list)
    steps: list[Step] = field(default_factory=list)


def tokens(text: str) -> list[str]:
    """Split a line at spaces, except those inside quotes or braces. `#` starts a comment."""
    found: list[str] = []
    position = 0
    while position < len(text):
        if text[position].isspace():
            position += 1
            continue
        if text[position] == "#":
            break
        token = _TOKEN.match(text, position)
        if token is None:
            raise ScriptError(f"a quote is not closed: {text[position:]}")
        found.append(token[0])
        position = token.end()
    return found


def _field(token: str) -> Field | None:
    match = _FIELD.fullmatch(token)
    return Field(match[1], match[2], match[3]) if match else None


def _expectations(parts: list[str]) -> tuple[Expectation, ...]:
    expected: list[Expectation] = []
    group: list[str] = []
    for part in [*parts, "|"]:
        if part != "|":
            group.append(part)
            continue
        if not group:
            raise ScriptError("an expectation is empty")
        fields = [_field(token) for token in group[1:]]
        if None in fields:
            raise ScriptError(f"an expectation must be a status and fields (got {' '.join(group)})")
        expected.append(Expectation(group[0], tuple(f for f in fields if f is not None)))
        group = []
    return tuple(expected)


def parse_step(text: str, line: int) -> Step:
    """Parse a step, which has the form `[official] [@adapter] words fields [-> outcomes]`."""
    parts = tokens(text)
    expected: tuple[Expectation, ...] = (Expectation("ok", ()),)
    if "->" in parts:
        arrow = parts.index("->")
        expected = _expectations(parts[arrow + 1 :])
        parts = parts[:arrow]
    is_official = parts[:1] == ["official"]
    if is_official:
        del parts[0]
    adapter = ""
    if parts and parts[0].startswith("@"):
        adapter = parts.pop(0)[1:]
    words: list[str] = []
    fields: list[Field] = []
    free = bool(parts) and parts[0] in ("check", "set")
    for part in parts:
        found = None if free else _field(part)
        if found is None or found.operator != "=":
            if fields:
                raise ScriptError(f"a word after fields: {part}")
            words.append(part)
        else:
            fields.append(found)
    if not words:
        raise ScriptError("a step needs a verb")
    names = [item.name for item in fields]
    if len(names) != len(set(names)):
        raise ScriptError("a field is given twice")
    return Step(
        line, text.strip(), adapter, tuple(words), tuple(fields), expected, is_official=is_official
    )


def expand_values(words: list[str]) -> list[str]:
    """Expand the arguments of an `each` or `repeat` line into a list of values.

    `a..b` stands for all integers from a to b.
    """
    values: list[str] = []
    for word in words:
        span = re.fullmatch(r"(\d+)\.\.(\d+)", word)
        if span is None:
            values.append(word)
        else:
            values.extend(str(number) for number in range(int(span[1]), int(span[2]) + 1))
    return values


def _header(draft: _Draft, word: str, rest: str) -> None:
    words = rest.split()
    if word == "about":
        draft.about.append(rest)
    elif word == "req":
        draft.requirements.extend(words)
    elif word == "needs":
        draft.needs.update(words)
    elif word == "api":
        if not set(words) <= {"async", "sync"} or not words:
            raise ScriptError(f"api must be async or sync (got {rest})")
        draft.apis = set(words)
    elif word == "timeout":
        draft.seconds, draft.soak_seconds = float(words[0]), float(words[-1])
    elif word == "flags":
        draft.flags.update(words)
    elif word == "counts":
        if len(words) != 4 or words[1] != "=" or not _VARIABLE.fullmatch(words[0]):
            raise ScriptError("counts takes: NAME = VALUE VALUE-IN-A-SOAK")
        draft.counts.append((words[0], words[2], words[3]))
    elif word == "each":
        name, equals, *values = words
        if equals != "=" or not _VARIABLE.fullmatch(name) or not values:
            raise ScriptError("usage: each NAME = VALUE VALUE…, where a value may be a range a..b")
        draft.each.append((name, expand_values(values)))


def _nest(lines: Iterator[tuple[int, str]], in_block: bool) -> Iterator[Step]:
    for number, text in lines:
        try:
            step = parse_step(text, number)
        except ScriptError as error:
            raise ScriptError(f"{number}: {error}") from None
        if step.verb == "end":
            if not in_block:
                raise ScriptError(f"{number}: end without a repeat")
            return
        if step.verb == "repeat":
            inner = tuple(_nest(lines, True))
            step = replace(step, adapter="", block=inner)
        yield step
    if in_block:
        raise ScriptError("a repeat has no end")


def features_of(steps: Iterable[Step]) -> set[str]:
    """Return the client features required by the verbs and fields in `steps`."""
    needed: set[str] = set()
    for step in steps:
        needed |= features_of(step.block)
        if step.verb in _VERB_FEATURES:
            needed.add(step.verb)
        for item in step.fields:
            if item.name in _FIELD_FEATURES and item.value != "0":
                needed.add(_FIELD_FEATURES[item.name])
    return needed


def machine_needs(steps: Iterable[Step]) -> set[str]:
    """Return the machine capabilities needed to run `steps`.

    `network` means that networks can be partitioned, and `disk` means that small disks can be
    created and filled up.
    """
    needed: set[str] = set()
    for step in steps:
        needed |= machine_needs(step.block)
        names = [item.name for item in step.fields] if step.words[:2] == _CLUSTER_START else []
        needed |= {"network"} & set(names)
        needed |= {"disk" for name in names if _SMALL_DISK.fullmatch(name)}
    return needed


def _cases(draft: _Draft, suite: str, path: Path) -> Iterator[Case]:
    if not draft.about:
        raise ScriptError(f"{draft.line}: case {draft.name} has no about")
    if not draft.steps:
        raise ScriptError(f"{draft.line}: case {draft.name} has no steps")
    names = [name for name, _ in draft.each]
    for values in itertools.product(*(values for _, values in draft.each)):
        yield Case(
            suite=suite,
            name=draft.name,
            path=path,
            line=draft.line,
            about=" ".join(draft.about),
            requirements=tuple(draft.requirements),
            needs=frozenset(draft.needs | features_of(draft.steps)),
            apis=frozenset(draft.apis) if draft.apis else None,
            seconds=draft.seconds,
            flags=frozenset(draft.flags),
            parameters=tuple(zip(names, values, strict=True)),
            steps=tuple(draft.steps),
            machine=frozenset(machine_needs(draft.steps)),
            soak_seconds=draft.soak_seconds or draft.seconds,
            counts=tuple(draft.counts),
        )


def parse_cases(text: str, suite: str, path: Path) -> list[Case]:
    """Parse a case file's contents, and return one case per parameter combination.

    Raises ScriptError if the text is invalid.
    """
    drafts: list[tuple[_Draft, list[tuple[int, str]]]] = []
    try:
        for number, line in enumerate(text.splitlines(), 1):
            stripped = line.strip()
            if not stripped or stripped.startswith("#"):
                continue
            word, _, rest = stripped.partition(" ")
            if not line[0].isspace():
                if word != "case" or not _ID.fullmatch(rest.strip()):
                    raise ScriptError(f"{number}: expected: case NAME, got {stripped}")
                drafts.append((_Draft(rest.strip(), number), []))
            elif not drafts:
                raise ScriptError(f"{number}: a line before the first case")
            elif word in _HEADERS and not drafts[-1][1]:
                try:
                    _header(drafts[-1][0], word, rest.strip())
                except ValueError as error:
                    raise ScriptError(f"{number}: {error}") from None
            else:
                drafts[-1][1].append((number, stripped))
        cases: list[Case] = []
        for draft, lines in drafts:
            draft.steps = list(_nest(iter(lines), False))
            cases.extend(_cases(draft, suite, path))
    except ScriptError as error:
        raise ScriptError(f"{path}:{error}") from None
    ids = [case.id for case in cases]
    doubled = {name for name in ids if ids.count(name) > 1} if len(ids) != len(set(ids)) else set()
    if doubled:
        raise ScriptError(f"{path}: the case {min(doubled)} is defined twice")
    return cases


def load_cases(path: Path) -> list[Case]:
    """Return the cases in a `cases/<suite>/<topic>.case` file.

    Raises ScriptError if the file is invalid.
    """
    return parse_cases(path.read_text(encoding="utf-8"), path.parent.name, path)
