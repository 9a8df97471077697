"""Asks the core only once what a node does in a situation, and remembers the answer.

Equal objects of this module are the same object, so the search compares them by identity.
"""

import pickle
from collections.abc import Hashable
from dataclasses import dataclass
from functools import cache
from typing import NamedTuple

from ticketing_server.raft.messages import Heartbeat, Message, VoteReply

from ticketing_sim.search.checks import Fact, View
from ticketing_sim.search.fields import STEP_NS
from ticketing_sim.search.host import Host
from ticketing_sim.search.models import Event, Kind, Model


@dataclass(frozen=True, eq=False, slots=True)
class Packet:
    """A message that has been sent."""

    number: int
    to: int
    term: int
    arrivals: tuple[Event, ...]
    """The ways in which it can arrive."""


@dataclass(frozen=True, eq=False, slots=True)
class HostState:
    """A simplified host."""

    pickled: bytes
    view: View


@dataclass(frozen=True, eq=False, slots=True)
class Node:
    """A host, and the messages that may still reach it."""

    host: HostState
    inbox: frozenset[Packet]


class Move(NamedTuple):
    """An event, and its results."""

    event: Event
    host: HostState
    lasting: tuple[Packet, ...] = ()
    prompt: tuple[Packet, ...] = ()
    facts: frozenset[Fact] = frozenset()
    spends: frozenset[Kind] = frozenset()
    """The event's kind, if the model allows it only once."""
    error: str = ""
    """The exception that the core has raised, if any."""


class Moves:
    """The moves of one model's nodes."""

    def __init__(self, model: Model) -> None:
        """Start with nothing remembered."""
        self._model = model
        self._hosts: dict[Hashable, HostState] = {}
        self._packets: dict[Message, Packet] = {}
        self._node = cache(Node)
        self.of = cache(self._of)
        self.on_arrival = cache(self._on_arrival)
        self.on_event = cache(self._on_event)
        self.with_host = cache(self._with_host)
        self.with_packet = cache(self._with_packet)

    def first_node(self, host: Host) -> Node:
        """Return a host as a node with an empty inbox."""
        return self._node(self._state_of(host, 0), frozenset())

    def _of(self, node: Node) -> list[Move]:
        """Return a node's moves that have any result."""
        events = self._model.events(node.host.view.node)
        moves = [move for event in events if (move := self.on_event(node.host, event))]
        for packet in sorted(node.inbox, key=lambda packet: packet.number):
            moves += self.on_arrival(node.host, packet)
        return moves

    def _on_arrival(self, state: HostState, packet: Packet) -> list[Move]:
        return [move for event in packet.arrivals if (move := self._on_event(state, event))]

    def _on_event(self, state: HostState, event: Event) -> Move | None:
        """Run the core. Return None if nothing happens, or if the model's bounds forbid it."""
        model = self._model
        host: Host = pickle.loads(state.pickled)
        try:
            output = host.handle(model, event)
        except (AssertionError, LookupError, ValueError) as error:
            return Move(event, state, error=repr(error))
        if not host.is_within(model):
            return None
        after = self._state_of(host, STEP_NS if event.kind is Kind.WAIT else 0)
        sent = [message for message in output.messages if not self._is_left_out(message)]
        if after is state and not sent and not output.facts:
            return None
        lasting = tuple(self._packet(it) for it in sent if not model.is_prompt(it))
        prompt = tuple(self._packet(it) for it in sent if model.is_prompt(it))
        spends = model.once & {event.kind}
        return Move(event, after, lasting, prompt, frozenset(output.facts), spends)

    def _is_left_out(self, message: Message) -> bool:
        if {message.sender, message.to} in self._model.cuts:
            return True
        if isinstance(message, VoteReply) and not message.granted:
            # A refusal matters only if it tells the candidate of a later term.
            return message.term <= message.campaign - message.pre
        return isinstance(message, Heartbeat) and not self._model.rounds

    def _with_host(self, node: Node, host: HostState) -> Node:
        return self._node(host, frozenset(it for it in node.inbox if self._may_reach(it, host)))

    def _with_packet(self, node: Node, packet: Packet) -> Node:
        if not self._may_reach(packet, node.host):
            return node
        return self._node(node.host, node.inbox | {packet})

    def _may_reach(self, packet: Packet, host: HostState) -> bool:
        return self._model.keeps_old_messages or packet.term >= host.view.disk_term

    def _state_of(self, host: Host, passed_ns: int) -> HostState:
        compared = host.simplify(passed_ns)
        if (state := self._hosts.get(compared)) is None:
            state = self._hosts[compared] = HostState(pickle.dumps(host), host.view())
        return state

    def _packet(self, message: Message) -> Packet:
        if message not in self._packets:
            kinds = [Kind.RECEIVE]
            if self._model.is_timed and isinstance(message, Heartbeat):
                kinds.append(Kind.RECEIVE_SLOWLY)
            arrivals = tuple(Event(kind, message.to, message) for kind in kinds)
            self._packets[message] = Packet(len(self._packets), message.to, message.term, arrivals)
        return self._packets[message]
