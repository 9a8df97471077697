"""Gives another core the lines of the reference's run, and finds the first difference.

LOCKSTEP.md lists the differences that are allowed, with their reasons.
"""

from dataclasses import replace

from ticketing_spec.codec import Malformed

from ticketing_conformance.lockstep.frames import Frame, frames_in
from ticketing_conformance.lockstep.lines import Effect, Exchange, effects_in
from ticketing_conformance.lockstep.narration import deeds_in
from ticketing_conformance.lockstep.replayers import Core, Crashed
from ticketing_conformance.lockstep.world import CRASH, Run

_EXPIRY_TOLERANCE_NS = 1000
_KEEP_ALIVE = Frame("ping", {"echo": 0})


def _keep_alive_last(digits: str) -> list[Frame]:
    return sorted(frames_in(bytes.fromhex(digits)), key=lambda frame: frame == _KEEP_ALIVE)


def _are_alike(one: Effect, other: Effect) -> bool:
    if one[:-1] != other[:-1]:
        return False
    if one[0] == "is":
        return abs(int(one[-1]) - int(other[-1])) < _EXPIRY_TOLERANCE_NS
    if one[0] == "send":
        try:
            return _keep_alive_last(one[-1]) == _keep_alive_last(other[-1])
        except Malformed:
            return False
    return one == other


def _visible_effects(line: str, answer: str) -> list[Effect]:
    """Leave out the closing of a connection that has ended, and a dial that is given up at once."""
    effects = effects_in(answer)
    dropped = {effect[1] for effect in effects if effect[0] == "drop"}
    unseen = {effect[1] for effect in effects if effect[0] == "dial"} & dropped
    match line.split():
        case [_, "cut", serial]:
            unseen.add(serial)
    return [it for it in effects if it[0] not in ("dial", "drop") or it[1] not in unseen]


def _kinds(effects: list[Effect]) -> str:
    """Name effects without their numbers, addresses and bytes."""
    kinds = {" ".join(word for word in effect if word.isidentifier()) for effect in effects}
    return ", ".join(sorted(kinds)) or "nothing"


def difference(expected: Exchange, answer: str) -> str:
    """Return the kind of difference between two answers to a line, or "" if they are alike."""
    if expected.answer.rpartition(";")[0] == answer.rpartition(";")[0]:
        return ""
    missing, surplus = _visible_effects(expected.line, expected.answer), []
    for effect in _visible_effects(expected.line, answer):
        if twin := next((it for it in missing if _are_alike(it, effect)), None):
            missing.remove(twin)
        else:
            surplus.append(effect)
    if not missing and not surplus:
        return ""
    verb = expected.line.split()[1]
    return f"after `{verb}`, the core has [{_kinds(surplus)}], and Python has [{_kinds(missing)}]"


def compare(core: Core, reference: Run) -> Run:
    """Return the reference's run, up to the first line that another core answers differently."""
    exchanges = reference.exchanges
    try:
        answers = core.ask("|".join(exchange.line for exchange in exchanges)).split("|")
    except Crashed as crash:
        return _compare_line_by_line(core, reference, str(crash))
    for index, (expected, answer) in enumerate(zip(exchanges, answers, strict=True)):
        if answer != expected.answer and (kind := difference(expected, answer)):
            return _differing(reference, index, answer, kind)
    return Run(reference.steps, exchanges)


def _compare_line_by_line(core: Core, reference: Run, log: str) -> Run:
    """Find the cause of a crash. After a difference, a line may name a missing ticket."""
    crashed = replace(reference, fault=CRASH, detail=log)
    for index, expected in enumerate(reference.exchanges):
        try:
            answer = core.ask(expected.line)
        except Crashed:
            return replace(crashed, exchanges=reference.exchanges[: index + 1])
        if kind := difference(expected, answer):
            return _differing(reference, index, answer, kind)
    return crashed


def _differing(reference: Run, index: int, answer: str, kind: str) -> Run:
    expected = reference.exchanges[index]
    detail = [f"At the line `{expected.line}`:"]
    for who, given in (("Python", expected.answer), ("this core", answer)):
        detail.append(f"  {who} {'; '.join(deeds_in(given)) or 'does nothing'}")
    return Run(reference.steps, reference.exchanges[: index + 1], kind, "\n".join(detail))
