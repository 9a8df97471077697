"""Reads the fixed traces in `cases/lockstep`, and checks their expectations."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from pathlib import Path

from ticketing_conformance.lockstep.narration import deeds_in
from ticketing_conformance.lockstep.steps import BadStep, Step, parse_steps
from ticketing_conformance.lockstep.world import Run
from ticketing_conformance.script.cases import ScriptError


@dataclass(frozen=True)
class Expectation:
    """Something that the core must do during a step, or must not do."""

    step: int
    pattern: str
    is_wanted: bool


@dataclass
class Trace:
    """A named trace. A trace with `generated` stands for those that the seeds give."""

    name: str
    about: str = ""
    requirements: tuple[str, ...] = ()
    generated: str = ""
    steps: Sequence[Step] = ()
    expectations: list[Expectation] = field(default_factory=list)

    def judge(self, run: Run) -> Run:
        """Return the run, with the first unmet expectation as its fault if it has no other."""
        if run.fault:
            return run
        for expected in self.expectations:
            so_far = [it for it in run.exchanges if it.step <= expected.step]
            answers = (it.answer for it in so_far if it.step == expected.step)
            deeds = (deed for answer in answers for deed in deeds_in(answer))
            if any(fnmatchcase(deed, expected.pattern) for deed in deeds) != expected.is_wanted:
                verdict = "lacks" if expected.is_wanted else "must not have"
                fault = f"step {expected.step + 1} {verdict} `{expected.pattern}`"
                return replace(run, exchanges=so_far, fault=fault)
        return run


def _add_line(trace: Trace, line: str) -> None:
    word, _, rest = line.partition(" ")
    if word == "about":
        trace.about = rest
    elif word == "req":
        trace.requirements = tuple(rest.split())
    elif word == "generated" and rest in ("with stalls", "without stalls"):
        trace.generated = rest
    elif word in ("expect", "never") and trace.steps:
        trace.expectations.append(Expectation(len(trace.steps) - 1, rest, word == "expect"))
    else:
        trace.steps = parse_steps(";".join([*map(str, trace.steps), line]))


def load_traces(path: Path) -> list[Trace]:
    """Return the traces in a file. Raise ScriptError if it is invalid."""
    traces: list[Trace] = []
    for number, text in enumerate(path.read_text(encoding="utf-8-sig").splitlines(), 1):
        line = " ".join(text.partition("#")[0].split())
        try:
            if line.startswith("trace "):
                traces.append(Trace(line.removeprefix("trace ")))
            elif line and not traces:
                raise BadStep("the first line must be `trace NAME`")
            elif line:
                _add_line(traces[-1], line)
        except BadStep as error:
            raise ScriptError(f"{path}:{number}: {error}") from None
    for trace in traces:
        if not trace.about or not (trace.generated or trace.expectations):
            raise ScriptError(f"{path}: {trace.name} needs an `about` line and an expectation")
    return traces
