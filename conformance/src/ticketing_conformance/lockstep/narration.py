"""Puts lines and effects into words, for failures and for the expectations of fixed traces."""

from collections.abc import Iterator

from ticketing_spec.codec import Malformed

from ticketing_conformance.lockstep.frames import Frame, frames_in
from ticketing_conformance.lockstep.lines import NS_PER_MS, START_NS, Effect, Exchange, effects_in
from ticketing_conformance.lockstep.world import Run
from ticketing_conformance.streams import the_spec

_HIDDEN_FIELDS = ("client_id", "client_nonce", "mac", "label", "fingerprint", "proof", "text")
_ENUMS = {"code": "error", "reason": "drop", "role": "role"}
_LINES_PER_STEP_MAX = 40


def _time(ns: str) -> str:
    return f"{(int(ns) - START_NS) / NS_PER_MS:.3f} ms"


def _frame(frame: Frame) -> str:
    words = [frame.name]
    for name, value in frame.fields.items():
        if name in _HIDDEN_FIELDS:
            continue
        if name in _ENUMS:
            value = the_spec().enum(_ENUMS[name]).name_of(value)
        elif isinstance(value, list):
            value = b",".join(value)
        words.append(f"{name}={value.decode() if isinstance(value, bytes) else value}")
    return " ".join(words)


def _frames(digits: str, sender: str) -> list[str]:
    data = bytes.fromhex(digits)
    if data.startswith(the_spec().context("greeting_magic")):
        return ["the greeting"]
    try:
        return [_frame(frame) for frame in frames_in(data, sender)]
    except Malformed:
        return [f"the bytes {digits}"]


def _effect(effect: Effect) -> list[str]:
    match effect:
        case ["dial", serial, host]:
            return [f"dials {host} as connection {serial}"]
        case ["look_up", host]:
            return [f"looks up {host}"]
        case ["send", serial, data]:
            return [f"sends {frame} on connection {serial}" for frame in _frames(data, "client")]
        case ["drop", serial]:
            return [f"closes connection {serial}"]
        case ["done", call, *outcome]:
            return [f"ends call {call} with {' '.join(outcome)}"]
        case ["is", call, state, expires_ns]:
            return [f"shows the ticket of call {call} as {state}, expiring at {_time(expires_ns)}"]
        case ["event", *event]:
            return [f"reports {' '.join(event)}"]
        case _:
            return [" ".join(effect)]


def deeds_in(answer: str) -> list[str]:
    """Return what a core did, as sentences without their subject."""
    return [sentence for effect in effects_in(answer) for sentence in _effect(effect)]


def _causes(words: list[str]) -> list[str]:
    match words:
        case ["receive", serial, data]:
            return [f"receives {frame} on connection {serial}" for frame in _frames(data, "server")]
        case ["cut", serial]:
            return [f"loses connection {serial}"]
        case ["resolved", host, addresses]:
            return [f"learns that {host} has the addresses {addresses}"]
        case ["not_resolved", host]:
            return [f"learns that the look-up of {host} has failed"]
        case ["cancel", call]:
            return [f"abandons call {call}"]
        case ["new" | "tick" | "write" | "look" | "connected" | "stall", *_]:
            return []
        case _:
            return [f"begins call {words[1]}: {words[0]}"]


def _timeline(exchange: Exchange) -> Iterator[str]:
    now_ns, *words = exchange.line.split()
    for sentence in _causes(words) + deeds_in(exchange.answer):
        yield f"{_time(now_ns):>16}  {sentence}"


def narrate(run: Run) -> list[str]:
    """Return each step of a run, followed by what the core saw and did."""
    titles = [f"{step.sentence()} ({step})" for step in run.steps]
    titles.append("all faults end, time passes, and the program closes the client")
    last_step = run.exchanges[-1].step if run.exchanges else 0
    story = []
    for index, title in enumerate(titles[: last_step + 1]):
        lines = [line for it in run.exchanges if it.step == index for line in _timeline(it)]
        if len(lines) > _LINES_PER_STEP_MAX:
            half = _LINES_PER_STEP_MAX // 2
            lines[half:-half] = [f"{'…':>16}"]
        story += [f"{index + 1}. {title}", *lines]
    return [*story, *run.detail.splitlines()]
