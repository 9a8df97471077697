"""Examines a core on a trace, shrinks a trace that fails, and describes the failure."""

import shlex
from collections.abc import Callable, Sequence
from dataclasses import replace

from ticketing_conformance.lockstep.comparison import compare
from ticketing_conformance.lockstep.narration import narrate
from ticketing_conformance.lockstep.replayers import Core
from ticketing_conformance.lockstep.steps import Step, defaults_of, format_steps
from ticketing_conformance.lockstep.world import Run, play

_CHUNK_SIZES = (16, 8, 4, 2, 1, 1)


def has_stalls(steps: Sequence[Step]) -> bool:
    """Return whether a trace can't be compared, because each client has its own allowances."""
    return any(step.verb == "stall" for step in steps)


def _has_moves(steps: Sequence[Step]) -> bool:
    return any(step.verb == "move" for step in steps)


def examine(core: Core, reference: Core, steps: Sequence[Step]) -> Run:
    """Compare a core with the reference if the trace allows that, and check its invariants."""
    if core is not reference and not has_stalls(steps):
        compared = compare(core, play(reference, steps))
        if compared.fault:
            return compared
    return play(core, steps)


def shrink(failure: Run, rerun: Callable[[Sequence[Step]], Run]) -> Run:
    """Remove steps and arguments for as long as the same kind of fault remains."""

    def attempt(steps: Sequence[Step]) -> Run:
        run = rerun(steps)
        return run if run.fault == failure.fault else failure

    if failure.exchanges:
        failure = attempt(failure.steps[: failure.exchanges[-1].step + 1])
    for size in _CHUNK_SIZES:
        for start in range(len(failure.steps) - size, 0, -size):
            failure = attempt([*failure.steps[:start], *failure.steps[start + size :]])
    for index, step in enumerate(failure.steps):
        for name, default in defaults_of(step.verb).items():
            if step.arguments[name] == default or (name == "url" and _has_moves(failure.steps)):
                continue
            steps = list(failure.steps)
            steps[index] = replace(step, arguments={**steps[index].arguments, name: default})
            failure = attempt(steps)
    return failure


def describe(client: str, failure: Run) -> str:
    """Return a failure in words, with the command that repeats it."""
    steps = shlex.quote(format_steps(failure.steps))
    command = f"./nox -s conformance -- --only {client} --steps {steps}"
    return "\n".join([f"{client}: {failure.fault}", *narrate(failure), f"repeat: {command}"])
