"""Searches a model breadth-first, so that the first violation found has a shortest trace."""

import gc
import time
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache

from ticketing_sim.search import words
from ticketing_sim.search.checks import Fact, View, violations
from ticketing_sim.search.host import start
from ticketing_sim.search.models import MODELS, Event, Kind, Model
from ticketing_sim.search.moves import Move, Moves, Node, Packet

STATES_MAX = 10_000_000
SECONDS_MAX = 900
_STATES_PER_LOOK = 1_000

type State = tuple[tuple[Node, ...], tuple[Packet, ...], frozenset[Fact], frozenset[Kind]]
"""The nodes, the messages that arrive next or never, what has happened, and the spent events.

It is a plain tuple because the search makes millions.
"""
type Step = Move | Packet | None
"""A node's move, the loss of a message, or the passing of time."""


@dataclass(frozen=True)
class Result:
    """How a search ended."""

    states: int
    violation: str = ""
    trace: tuple[str, ...] = ()
    ran_out_of: str = ""

    @property
    def has_passed(self) -> bool:
        """Whether the search has seen every state, and none breaks a guarantee."""
        return not (self.violation or self.ran_out_of)

    def __str__(self) -> str:
        if self.ran_out_of:
            return f"ran out of {self.ran_out_of} after {self.states:,} states"
        return self.violation or f"all {self.states:,} states are safe"


class Search:
    """One search of one model."""

    def __init__(self, model: Model) -> None:
        """Set up the model's first state."""
        self._model = model
        self._moves = Moves(model)
        hosts, facts = start(model)
        first: State = (tuple(map(self._moves.first_node, hosts)), (), facts, frozenset())
        self._parents: dict[State, State | None] = {first: None}
        self._waits = [Event(Kind.WAIT, node) for node in model.nodes]
        self._violation = cache(_first_violation)
        self._union = cache(frozenset.union)
        """Lets the states share their sets, which saves much memory."""

    def run(
        self,
        states_max: int = STATES_MAX,
        seconds_max: float = SECONDS_MAX,
        clock: Callable[[], float] = time.process_time,
    ) -> Result:
        """Visit every state, unless one breaks a guarantee or a limit is reached."""
        # The states have no cycles, and the collector would walk all of them again and again.
        gc.disable()
        try:
            return self._visit(states_max, seconds_max, clock)
        finally:
            gc.enable()

    def _visit(self, states_max: int, seconds_max: float, clock: Callable[[], float]) -> Result:
        parents, end = self._parents, clock() + seconds_max
        waiting = deque(parents)
        while waiting:
            state = waiting.popleft()
            for step, after in self._steps(state):
                if type(step) is Move and step.error:
                    return self._found(f"no error: the core raised {step.error}", state, step)
                if after in parents:
                    continue
                parents[after] = state
                waiting.append(after)
                nodes, _, facts, _ = after
                if violation := self._violation(facts, *[node.host.view for node in nodes]):
                    return self._found(violation, state, step)
                if len(parents) > states_max:
                    return Result(len(parents), ran_out_of="memory")
                if len(parents) % _STATES_PER_LOOK == 0 and clock() > end:
                    return Result(len(parents), ran_out_of="time")
        return Result(len(parents))

    def _steps(self, state: State) -> Iterator[tuple[Step, State]]:
        """Yield each step that can come next, with the state that it leads to."""
        nodes, prompt, facts, spent = state
        if prompt:
            packet, rest = prompt[0], (nodes, prompt[1:], facts, spent)
            yield packet, rest
            for move in self._moves.on_arrival(nodes[packet.to - 1].host, packet):
                yield move, self._after(rest, move)
            return
        for node in nodes:
            for move in self._moves.of(node):
                if spent.isdisjoint(move.spends):
                    yield move, self._after(state, move)
        if self._model.is_timed:
            for node, event in zip(nodes, self._waits, strict=True):
                if waited := self._moves.on_event(node.host, event):
                    state = self._after(state, waited)
            yield None, state

    def _after(self, state: State, move: Move) -> State:
        before, prompt, facts, spent = state
        nodes, at = list(before), move.event.node - 1
        nodes[at] = self._moves.with_host(nodes[at], move.host)
        for packet in move.lasting:
            nodes[packet.to - 1] = self._moves.with_packet(nodes[packet.to - 1], packet)
        if move.facts:
            facts = self._union(facts, move.facts)
        if move.spends:
            spent = self._union(spent, move.spends)
        return tuple(nodes), prompt + move.prompt, facts, spent

    def _found(self, violation: str, state: State, last: Step) -> Result:
        lines = [_told(state, last)]
        while (parent := self._parents[state]) is not None:
            step = next(step for step, after in self._steps(parent) if after == state)
            lines.append(_told(parent, step))
            state = parent
        lines.append(words.of_start([node.host.view for node in state[0]]))
        return Result(len(self._parents), violation, tuple(reversed(lines)))


def _first_violation(facts: frozenset[Fact], *views: View) -> str:
    return next(violations(views, facts), "")


def _told(state: State, step: Step) -> str:
    if step is None:
        return words.TIME_PASSES
    if isinstance(step, Packet):
        return words.of_loss(step.arrivals[0])
    return words.of_move(state[0][step.event.node - 1].host.view, step)


def search_and_print(states_max: int, seconds_max: float, name: str) -> bool:
    """Search the model with this name, print the result, and return whether it passed."""
    gc.collect()
    began = time.process_time()
    result = Search(MODELS[name]).run(states_max, seconds_max)
    verdict, seconds = "ok" if result.has_passed else "FAILED", time.process_time() - began
    print(f"{verdict} {name}: {result} ({seconds:.0f} s)", *result.trace, sep="\n  ", flush=True)
    return result.has_passed
