"""Runs a test case, checking each step's result against its expected outcome."""

import os
import random
import signal
import socket
import tempfile
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ticketing_server.protocol.constants_gen import (
    CLIENT_CONNECT_TIMEOUT_MS,
    CLIENT_CONNECT_TIMEOUT_SEVERAL_MS,
)
from ticketing_server.testing import ServerBroken

from ticketing_conformance.adapters.languages import AdapterPool, Language
from ticketing_conformance.adapters.process import Adapter, AdapterBroken, Answer
from ticketing_conformance.adapters.values import BadLine, Value, as_list
from ticketing_conformance.capture_checks import check_captures
from ticketing_conformance.peers.certificates import certificates
from ticketing_conformance.peers.server_pool import ServerPool
from ticketing_conformance.script.cases import Case, Step, expand_values
from ticketing_conformance.script.context import (
    SECRET,
    Arguments,
    Capture,
    Context,
    RunBroken,
    StepFailed,
    Unsupported,
)
from ticketing_conformance.script.expressions import (
    COMPARISONS,
    BadExpression,
    fill,
    mismatch,
    value_of,
)
from ticketing_conformance.time_scale import TIME_SCALE, WHOLE_SCALE
from ticketing_conformance.verbs.cluster import ClusterVerbs
from ticketing_conformance.verbs.file import FileVerbs
from ticketing_conformance.verbs.load import LoadVerbs
from ticketing_conformance.verbs.peer import PeerVerbs
from ticketing_conformance.verbs.proxy import ProxyVerbs
from ticketing_conformance.verbs.server import ServerVerbs
from ticketing_conformance.verbs.wire import WireVerbs

# Fields that are bytes in the adapter protocol, but that test scripts may write as unquoted text.
TEXT_FIELDS = {
    "url",
    "label",
    "name",
    "tls_ca",
    "tls_cert",
    "tls_key",
    "tls_server_name",
    "file",
    "key_prefix",
}
# Maps each command to the default name for the object it creates. A step can override the name with
# `as=` (see ADAPTER.md).
DEFAULT_NAMES = {"open": "c", "acquire": "t", "adopt": "t"}
NAMING_FIELDS = ("into", "as", "ticket", "client")
AWAIT_MS = round(30_000 * TIME_SCALE)
EVENTS_SECONDS = 5.0 * TIME_SCALE
EVENTS_POLL_SECONDS = 0.05
RESET_SECONDS = 10.0 * TIME_SCALE
NARROW_ATTEMPTS = 3 * WHOLE_SCALE
BROKEN = (RunBroken, AdapterBroken, ServerBroken, OSError)
"""The exceptions that mean a test case could not be run to completion.

An OSError means that a server can't be reached.
"""
FAILURES = (StepFailed, BadExpression, BadLine, *BROKEN)
OPTIONAL_FIELDS = frozenset({"ended_by_server"})
"""The fields that the adapter of a client from elsewhere may leave out of its answers."""
TRANSCRIPT_LINES_MAX = 5_000


@dataclass
class Outcome:
    """The result of a test case. `failure` is empty if the case passed."""

    failure: str = ""
    skip_reason: str = ""
    is_broken: bool = False
    """Whether the test case could not be completed because a program crashed or hung."""
    ran_out_of_connect_time: bool = False
    """Whether the case failed during an `open` that had used up the fixed time to connect."""
    transcript: list[str] = field(default_factory=list)
    captures: list[Capture] = field(default_factory=list)
    adapter_log: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    """The text of each `note` step."""

    @property
    def verdict(self) -> str:
        """The outcome of the case: `passed`, `skipped`, `failed` or `broken` (a crash or hang)."""
        if self.skip_reason and not self.failure:
            return "skipped"
        return verdict(self.failure, is_broken=self.is_broken)


def verdict(failure: str, *, is_broken: bool = False) -> str:
    """Classify a result as `passed`, `failed` or `broken` (a crash or hang).

    A `broken` result never counts as an expected failure.
    """
    return ("broken" if is_broken else "failed") if failure else "passed"


class Run:
    """Runs one case with one client and one API."""

    def __init__(
        self,
        case: Case,
        language: Language,
        api: str,
        adapters: AdapterPool,
        servers: ServerPool,
        directory: Path,
        others: Mapping[str, tuple[Language, str]] | None = None,
    ) -> None:
        self._case = case
        self._api = api
        self._language = language
        self._pool = adapters
        self._others = others or {}
        self._used: dict[str, Adapter] = {}
        self._environment: dict[str, str] = {}
        self._started: dict[str, int] = {}
        self._opening: dict[str, int] = {}
        """When each detached `open` runs out of time to connect, until it has been awaited."""
        self._stopwatches: dict[str, int] = {}
        self._random = random.Random(case.id)
        self.outcome = Outcome()
        self._context = Context(directory, time.monotonic() + case.seconds * TIME_SCALE)
        self._context.variables["scale"] = 1 if "narrow" in case.flags else WHOLE_SCALE
        self._context.variables.update(
            {name: value_of(value, {}) for name, value in case.parameters}
        )
        self._context.variables.update({name: value_of(v, {}) for name, v, _ in case.counts})
        if self._others:
            self._context.variables["members"] = len(self._others)
        self._proxies = ProxyVerbs(self._context)
        self._clusters = clusters = ClusterVerbs(self._context, servers)
        self._families: dict[str, Any] = {
            "cluster": clusters,
            "file": FileVerbs(self._context),
            "load": LoadVerbs(self._context, clusters, self._members),
            "peer": PeerVerbs(self._context),
            "proxy": self._proxies,
            "server": ServerVerbs(self._context, servers),
            "wire": WireVerbs(self._context),
        }

    @property
    def context(self) -> Context:
        """The state shared by all steps in this run."""
        return self._context

    def replace_family(self, name: str, verbs: Any) -> None:
        """Replace the handler for the script commands that begin with `name`, such as `peer`."""
        self._families[name] = verbs

    def run(self) -> Outcome:
        """Run the case's steps, followed by the standard end-of-case checks."""
        try:
            self._steps(self._case.steps)
            self._finish()
        except Unsupported as error:
            self.outcome.skip_reason = str(error)
        except FAILURES as error:
            self._fail(f"{self._case.path.name}:{error}", error)
            self.outcome.ran_out_of_connect_time |= any(
                time.monotonic_ns() >= deadline for deadline in self._opening.values()
            )
        finally:
            self.outcome.captures = self._context.captures()
            self._clean_up()
        return self.outcome

    def _fail(self, failure: str, error: Exception) -> None:
        self.outcome.failure = failure
        self.outcome.is_broken = isinstance(error, BROKEN)

    def _steps(self, steps: tuple[Step, ...]) -> None:
        for step in steps:
            try:
                if step.verb == "repeat":
                    self._repeat(step)
                else:
                    self._step(step)
            except FAILURES as error:
                if isinstance(error, StepFailed) and error.args[0].startswith(_LINE):
                    raise
                kind = RunBroken if isinstance(error, BROKEN) else StepFailed
                raise kind(f"{_LINE}{step.line}: {step.text}\n  {error}") from None

    def _repeat(self, step: Step) -> None:
        if len(step.words) < 3:
            raise StepFailed("usage: repeat NAME VALUE… or a..b")
        values = [str(value_of(word, self._context.variables)) for word in step.words[2:]]
        for value in expand_values(values):
            self._context.variables[step.words[1]] = value_of(value, {})
            self._steps(step.block)

    def _members(self) -> dict[str, tuple[Adapter, str]]:
        """Return the adapter and API of each participating client, keyed by name."""
        found = {}
        for seat, (language, api) in self._others.items():
            found[f"{seat}-{language.name}-{api}"] = (self.adapter(seat), api)
        return found

    def _step(self, step: Step) -> None:
        if time.monotonic() > self._context.deadline:
            raise RunBroken(f"the case took longer than {self._case.seconds:g} s")
        variables = self._context.variables
        if step.verb in ("check", "set", "sleep", "note"):
            self._inner(step)
            self._say(step, None)
            return
        values = {item.name: value_of(item.value, variables) for item in step.fields}
        if step.verb in DEFAULT_NAMES:
            values.setdefault("as", DEFAULT_NAMES[step.verb])
        words = _words(step.words[1:], variables)
        if "timeout_ms" in values and not _expects_pending(step):
            values["timeout_ms"] *= variables["scale"]
        if step.verb == "open":  # Starting the adapter's process is no part of the call's time.
            self.adapter(fill(step.adapter, variables))
        started = time.monotonic_ns()
        name = str(values.get("as"))
        if values.get("detach") == 1:
            self._started[name] = started
            if step.verb == "open":
                self._opening[name] = started + self._connect_timeout_ms(values) * 1_000_000
        answer = self._answer(step, fill(step.adapter, variables), words, values)
        ended = time.monotonic_ns()
        self._say(step, answer)
        if answer.status == "unsupported" and self._case.is_core_form:
            raise Unsupported(f"the adapter doesn't support `{step.text.partition(' ->')[0]}`")
        self._remember(values, answer)
        begun = self._started.get(name, started) if step.verb == "await" else started
        times = {
            "took_ms": _milliseconds(started, ended),
            "elapsed_ms": _milliseconds(begun, ended),
        }
        self._compare(step, Answer(answer.status, {**answer.fields, **times}), values)
        if step.verb == "await" and not _expects_pending(step):
            self._opening.pop(name, None)

    def _answer(self, step: Step, adapter: str, words: list[str], values: dict[str, Any]) -> Answer:
        family = self._families.get(step.verb)
        if family is not None:
            fields = {name: value for name, value in values.items() if name != "into"}
            return Answer("ok", family.do(Arguments(step.verb, words, fields)))
        if step.verb in ("certs", "env", "adapter", "stopwatch"):
            fields = getattr(self, f"_do_{step.verb}")(Arguments(step.verb, words, values)) or {}
            return Answer("ok", fields)
        if words:
            raise StepFailed(f"{step.verb} takes fields, not the word {words[0]}")
        if step.verb in ("events", "warnings") and "at_least" in values:
            return self._at_least(adapter, step.verb, values)
        return self._ask(adapter, step.verb, values)

    def _at_least(self, name: str, verb: str, values: dict[str, Any]) -> Answer:
        """Ask for events or warnings until there are `at_least` of them or the step times out."""
        fields = {key: value for key, value in values.items() if key != "at_least"}
        deadline = time.monotonic() + EVENTS_SECONDS
        seen: list[Any] = []
        while (answer := self._ask(name, verb, fields)).status == "ok":
            if verb == "events":  # The adapter reports each event only once.
                seen += as_list(answer.fields.get("events", []))
                answer = Answer("ok", {"events": seen})
            if answer.fields.get("count", len(seen)) >= values["at_least"]:
                break
            if time.monotonic() > deadline:
                break
            time.sleep(EVENTS_POLL_SECONDS)
        return answer

    def _ask(self, name: str, verb: str, values: dict[str, Any]) -> Answer:
        fields = {key: value for key, value in values.items() if key != "into"}
        if verb == "open":
            fields = self._open_fields(name, fields)
        elif verb in ("acquire", "adopt", "scope"):
            fields = self._ticket_fields(name, fields)
        for key, value in fields.items():
            if key in TEXT_FIELDS and isinstance(value, str):
                fields[key] = value.encode("utf-8")
        patience = fields.get("timeout_ms", AWAIT_MS)
        seconds = self._context.seconds_left(self._case.seconds)
        if verb in ("await", "wait_lost"):
            # The adapter must time out before the harness does, or the harness would miss the
            # response.
            fields["timeout_ms"] = max(1, min(int(patience), int(seconds * 1000) - 1000))
        return self.adapter(name).ask(verb, fields, seconds + 2)

    def _open_fields(self, name: str, fields: dict[str, Any]) -> dict[str, Any]:
        api = self._others[name][1] if name in self._others else self._api
        defaults: dict[str, Value] = {"api": api, "secret": SECRET}
        if not self._case.is_core_form:  # Most cases leave their last tickets to `close`.
            defaults["release_on_close"] = 1
        if "url" in self._context.variables:
            defaults["url"] = self._context.variables["url"]
        merged = {**defaults, **fields}
        return {key: value for key, value in merged.items() if value != "none"}

    def _ticket_fields(self, name: str, fields: dict[str, Any]) -> dict[str, Any]:
        """Ask for a fixed lease if the step gives one, so that no renewal hides an expiry."""
        language = self._others[name][0] if name in self._others else self._language
        if "renewal" in language.features and fields.keys() & {"lease_ms", "lease_ns"}:
            fields = {"auto_extend": 0, **fields}
        return {key: it for key, it in fields.items() if (key, it) != ("auto_extend", "none")}

    def adapter(self, name: str = "") -> Adapter:
        """Return the adapter that `@name` refers to in a step.

        An empty name refers to the client under test.
        """
        if name not in self._used:
            language = self._others[name][0] if name in self._others else self._language
            if self._environment:
                adapter, _ = language.start(self._environment)
                self._context.closers.append(adapter.kill)
            else:
                adapter = self._pool.get(language, name)
            self._used[name] = adapter
        return self._used[name]

    def _remember(self, values: Mapping[str, Any], answer: Answer) -> None:
        for naming in NAMING_FIELDS:
            if naming in values and answer.fields:
                name = str(values[naming])
                known = self._context.variables.get(name)
                merged = {**known, **answer.fields} if isinstance(known, dict) else answer.fields
                self._context.variables[name] = dict(merged)
                return

    def _connect_timeout_ms(self, values: dict[str, Any]) -> int:
        url = values.get("url", self._context.variables.get("url"))
        return CLIENT_CONNECT_TIMEOUT_SEVERAL_MS if "," in str(url) else CLIENT_CONNECT_TIMEOUT_MS

    def _compare(self, step: Step, answer: Answer, values: dict[str, Any]) -> None:
        reasons = []
        omitted = OPTIONAL_FIELDS - answer.fields.keys() if self._language.own_folder else ()
        for expected in step.expected:
            if expected.status not in (answer.status, "any"):
                reasons.append(f"expected {expected.status}")
                continue
            wrong = [
                reason
                for item in expected.fields
                if item.name not in omitted
                and (reason := mismatch(item, answer.fields, self._context.variables))
            ]
            if not wrong:
                if answer.status == "fail":
                    break
                return
            reasons.append(", ".join(wrong))
        if step.verb == "open" and answer.fields.get("kind") == "connection":
            took_ms = answer.fields["took_ms"]
            assert isinstance(took_ms, int)
            self.outcome.ran_out_of_connect_time = took_ms >= self._connect_timeout_ms(values)
        raise StepFailed(f"got {answer.text()}: {'; or '.join(reasons)}")

    def _say(self, step: Step, answer: Answer | None) -> None:
        if len(self.outcome.transcript) < TRANSCRIPT_LINES_MAX:
            came = f"   => {answer.text()}" if answer else ""
            self.outcome.transcript.append(f"{step.line:4} {step.text}{came}")

    # Commands that the harness handles itself

    def _inner(self, step: Step) -> None:
        variables = self._context.variables
        words = list(step.words[1:])
        if step.verb == "sleep":
            milliseconds = value_of(words[0], variables) if words else 0
            low, _, high = str(milliseconds).partition("..")
            drawn = self._random.uniform(int(low), int(high or low))
            time.sleep(min(drawn / 1000, self._context.seconds_left(3600)))
        elif step.verb == "note":
            texts = [value_of(word, variables) for word in words]
            self.outcome.notes.append(" ".join(_as_text(text) for text in texts))
        elif step.verb == "set":
            if len(words) != 3 or words[1] != "=":
                raise StepFailed("usage: set NAME = VALUE")
            variables[words[0]] = value_of(words[2], variables)
        else:
            if len(words) != 3 or words[1] not in COMPARISONS:
                raise StepFailed("usage: check VALUE == VALUE, or != < <= > >=")
            left, right = value_of(words[0], variables), value_of(words[2], variables)
            if not COMPARISONS[words[1]](left, right):
                raise StepFailed(f"{left!r} {words[1]} {right!r} is false")

    def _do_certs(self, arguments: Arguments) -> dict[str, Any]:
        """Return the certificate paths for TLS test cases: `certs as=certs`."""
        values = {name: str(path) for name, path in certificates().items()}
        self._context.variables[arguments.text("as", "certs")] = values
        return values

    def _do_env(self, arguments: Arguments) -> None:
        """Set an environment variable for this case's adapters: `env NAME value`."""
        if self._used:
            raise StepFailed("env must come before the first verb of an adapter")
        self._environment[arguments.word(0, "a name")] = arguments.word(1, "a value")

    def _do_stopwatch(self, arguments: Arguments) -> dict[str, Any]:
        """Start or read a stopwatch: `stopwatch as=w`, `stopwatch of=w -> ok ms=…`."""
        now = time.monotonic_ns()
        if arguments.has("of"):
            name = arguments.text("of")
            if name not in self._stopwatches:
                raise StepFailed(f"there is no stopwatch {name}")
            return {"ms": _milliseconds(self._stopwatches[name], now)}
        self._stopwatches[arguments.text("as", "w")] = now
        return {}

    def _do_adapter(self, arguments: Arguments) -> dict[str, Any]:
        """Act on an adapter process: `adapter kill name`, `freeze`, `thaw` or `identify`."""
        word = arguments.word(0, "what to do")
        name = arguments.words[1] if len(arguments.words) > 1 else ""
        if word == "identify":
            return {"host": socket.gethostname(), "pid": self.adapter(name).pid}
        if word == "kill":
            self.adapter(name).kill()
            del self._used[name]
        elif word in ("freeze", "thaw"):
            self.adapter(name).send_signal(signal.SIGSTOP if word == "freeze" else signal.SIGCONT)
        else:
            raise StepFailed(f"adapter has no verb {word}")
        return {}

    # Checks that run after every case

    def _finish(self) -> None:
        """Check that no client leaked resources, and that all clients sent only legal frames."""
        for name, adapter in self._used.items():
            if "no_leak_check" in self._case.flags or not adapter.alive:
                continue
            # A closed client can still log until its threads end, which the leak check waits for.
            # The second reset keeps those warnings out of the next case.
            verbs = ("reset",) if self._case.is_core_form else ("reset", "leak_check", "reset")
            for verb in verbs:
                answer = adapter.ask(verb)
                left = {key: value for key, value in answer.fields.items() if value != 0}
                if answer.status != "ok" or left:
                    raise StepFailed(f"@{name} {verb} at the end: {answer.text()}")
        if "dirty" not in self._case.flags:
            check_captures(self._context.captures())

    def _clean_up(self) -> None:
        if self.outcome.failure or self.outcome.skip_reason:
            self.outcome.adapter_log += self._clusters.log_lines()
            for name, adapter in self._used.items():
                self.outcome.adapter_log += [f"@{name} {line}" for line in adapter.log]
                with suppress(AdapterBroken):
                    if adapter.alive and adapter.ask("reset", seconds=RESET_SECONDS).status != "ok":
                        adapter.kill()
        try:
            self._context.close()
        except (OSError, ServerBroken, AdapterBroken) as error:
            self._fail(self.outcome.failure or f"closing failed: {error}", error)


_LINE = "line "


def _words(words: tuple[str, ...], variables: Mapping[str, Any]) -> list[str]:
    """Evaluate a step's positional arguments, expanding lists into separate arguments."""
    found: list[str] = []
    for word in words:
        value = value_of(word, variables)
        for item in value if isinstance(value, list) else [value]:
            found.append(_as_text(item))
    return found


def _expects_pending(step: Step) -> bool:
    return any(item.value == "pending" for outcome in step.expected for item in outcome.fields)


def _as_text(value: Any) -> str:
    return value.decode("utf-8", "replace") if isinstance(value, bytes) else str(value)


def _milliseconds(start_ns: int, end_ns: int) -> int:
    return (end_ns - start_ns) // 1_000_000


def run_case(
    case: Case,
    language: Language,
    api: str,
    adapters: AdapterPool,
    servers: ServerPool,
    others: Mapping[str, tuple[Language, str]] | None = None,
) -> Outcome:
    """Run a case in a temporary directory. Missing a fixed time earns further attempts."""
    notes: list[str] = []
    # The case's Unix sockets need a short path, which TMPDIR may not be.
    parent = "/tmp" if os.access("/tmp", os.W_OK) else None
    while True:
        with tempfile.TemporaryDirectory(prefix="ticketing-case-", dir=parent) as directory:
            outcome = Run(case, language, api, adapters, servers, Path(directory), others).run()
        if outcome.verdict != "failed":
            outcome.notes += notes
            return outcome
        notes.append(f"an attempt failed: {' '.join(outcome.failure.split())}")
        is_narrow = "narrow" in case.flags or outcome.ran_out_of_connect_time
        if not is_narrow or len(notes) >= NARROW_ATTEMPTS:
            return outcome
