"""Notices if the seeds no longer reach some kind of step, frame or outcome."""

from collections.abc import Iterator

from ticketing_conformance.lockstep.frames import frames_in
from ticketing_conformance.lockstep.lines import effects_in
from ticketing_conformance.lockstep.steps import KINDS
from ticketing_conformance.lockstep.world import Run
from ticketing_conformance.streams import the_spec

_OUTCOMES = {
    "open": "ok connection",
    "close": "ok",
    "acquire": (
        "ticket held timeout lost auth closed connection invalid_argument overloaded protocol"
    ),
    "release": "ok lost auth",
    "extend": "ok lost not_held auth connection",
    "hand_over": "reference lost not_held",
    "adopt": "ticket not_held",
    "inspect": "ok connection",
    "ping": "ok connection",
}
_EVENTS = "granted timed_out released extended connected disconnected"
_LOSSES = "lease_over operator other_client not_held expired taken_over closed"
_LINES = "cancel look connected receive cut resolved not_resolved"


def wanted_kinds() -> set[str]:
    """Return what the fixed seeds without stalls must show, all together."""
    return {
        *(f"the step {verb}" for verb in KINDS if verb != "stall"),
        *(f"the line {verb}" for verb in _LINES.split()),
        *(f"the frame {frame.name}" for frame in the_spec().frames_of("client")),
        *(f"{verb} with {it}" for verb, outcomes in _OUTCOMES.items() for it in outcomes.split()),
        *(f"the event {event}" for event in _EVENTS.split()),
        *(f"the loss {reason}" for reason in _LOSSES.split()),
    }


def kinds_in(run: Run) -> Iterator[str]:
    """Yield what a run shows, in the words of `wanted_kinds`."""
    yield from (f"the step {step.verb}" for step in run.steps)
    verbs: dict[str, str] = {}
    for exchange in run.exchanges:
        _, verb, *arguments = exchange.line.split()
        yield f"the line {verb}"
        if verb in _OUTCOMES:
            verbs[arguments[0]] = verb
        for effect in effects_in(exchange.answer):
            match effect:
                case ["send", _, data]:
                    yield from (f"the frame {it.name}" for it in frames_in(bytes.fromhex(data)))
                case ["done", call, outcome, *_]:
                    yield f"{verbs[call]} with {outcome}"
                case ["event", "lost", _, reason]:
                    yield f"the loss {reason}"
                case ["event", event]:
                    yield f"the event {event}"
