"""Describes the steps of a trace."""

from collections.abc import Sequence

from ticketing_server.raft import messages
from ticketing_server.raft.timing import MS

from ticketing_sim.search.checks import Elected, View
from ticketing_sim.search.fields import STEP_NS
from ticketing_sim.search.models import Event
from ticketing_sim.search.moves import Move

TIME_PASSES = f"{STEP_NS // MS} ms pass."


def of_start(views: Sequence[View]) -> str:
    """Describe the first state."""
    roles = (f"node {view.node} is a {view.role} in term {view.term}" for view in views)
    return f"At first, {', '.join(roles)}."


def of_loss(arrival: Event) -> str:
    """Describe a message that never arrives."""
    return f"Node {arrival.node} misses{_message_of(arrival)}."


def of_move(before: View, move: Move) -> str:
    """Describe an event, and how it changes its node."""
    event, after = move.event, move.host.view
    action = event.kind.value.format(peer=event.peer, slot=event.slot)
    text = f"Node {event.node} {action}{_message_of(event)}."
    if Elected(after.term, after.node) in move.facts:
        text += f" It wins term {after.term}."
    elif (after.role, after.term) != (before.role, before.term):
        text += f" It is now a {after.role} in term {after.term}."
    if after.log != before.log:
        last = after.log.base + len(after.log.terms) - 1
        text += f" Its log ends with entry {last} of term {after.log.terms[-1]}."
    if after.commit > before.commit:
        text += f" It commits up to entry {after.commit}."
    return text


def _message_of(event: Event) -> str:
    if (message := event.message) is None:
        return ""
    term = message.campaign if isinstance(message, messages.VoteReply) else message.term
    return f" {_contents(message)} from node {message.sender}, for term {term}"


def _contents(message: messages.Message) -> str:
    match message:
        case messages.VoteRequest(pre=pre):
            return f"a request for a {'pre-vote' if pre else 'vote'}"
        case messages.VoteReply(granted=False):
            return "a refusal to vote"
        case messages.VoteReply(pre=pre):
            return "a pre-vote" if pre else "a vote"
        case messages.Append(entries=entries, prev_index=previous):
            return f"entry {previous + 1}" if entries else f"a probe for entry {previous}"
        case messages.AppendReply(accepted=accepted, index=index):
            return f"{'an acknowledgement' if accepted else 'a mismatch'} of entry {index}"
        case messages.Heartbeat():
            return f"heartbeat {message.round}"
        case messages.HeartbeatReply():
            return f"a reply to heartbeat {message.round}"
        case messages.InstallSnapshot():
            return f"a snapshot up to entry {message.snapshot.index}"
        case messages.TimeoutNow():
            return "a request to take over"
        case messages.Reverted():
            return "a notice of lost entries"
