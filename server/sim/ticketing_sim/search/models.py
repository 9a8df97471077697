"""The clusters that are searched. Each model gives one part of Raft room, and bounds the rest."""

from dataclasses import dataclass, replace
from enum import Enum
from typing import NamedTuple

from ticketing_server.raft.messages import Message, VoteReply, VoteRequest


class Kind(Enum):
    """What can happen to a node. The values describe it in a trace."""

    WAIT = "waits"
    TICK = "handles its timers"
    RECEIVE = "receives"
    RECEIVE_SLOWLY = "has a timeout extension of 400 ms, and receives"
    SYNC = "syncs its oldest write"
    CRASH = "crashes and restarts"
    PROPOSE = "proposes an entry"
    COMPACT = "compacts its log"
    TRANSFER = "begins a transfer to node {peer}"
    RECONNECT = "sees node {peer} reconnect"
    RETRY = "tries again to reach node {peer}"
    JOIN = "takes node {peer} as a learner for slot {slot}"


class Event(NamedTuple):
    """One thing that happens to one node."""

    kind: Kind
    node: int
    message: Message | None = None
    peer: int = 0
    slot: int = 0


@dataclass(frozen=True)
class Model:
    """A cluster, and what may happen in it. Node 1 has slot 0, and so on."""

    last_term: int
    """No node goes beyond this term. The first election is for term 2."""
    voters: int = 3
    slots: int = 3
    has_leader: bool = False
    """Whether the search begins after node 1 has won term 2, and replicated its first entry."""
    idle_terms: tuple[int, ...] = ()
    """The winner of such a term steps down at once, so only its election is searched."""
    candidacies: tuple[tuple[int, int], ...] | None = None
    """The only pairs of a node and a term in which it may stand, if they are limited."""
    is_timed: bool = False
    """Whether time passes. If not, a node may time out at any moment, and never refuses to vote."""
    has_pre_votes: bool = False
    """If not, every pre-vote succeeds at once."""
    has_slow_disks: bool = False
    """Whether a sync is an event of its own. If not, every write is synced at once."""
    rounds: int = 0
    """How many rounds of heartbeats each leader may send."""
    prompt: tuple[type, ...] = ()
    """These messages, and those of pre-votes, arrive at once or never.

    All others may arrive at any later time, any number of times.
    """
    cuts: tuple[set[int], ...] = ()
    """The pairs of nodes between which no message arrives."""
    keeps_old_messages: bool = False
    """Whether a message may still arrive once its receiver has stored a later term."""
    once: frozenset[Kind] = frozenset()
    """Each of these may happen once in the whole cluster."""
    has_retries: bool = False
    """Whether a leader may probe a peer that is behind at any time, without a heartbeat."""
    joins: tuple[Event, ...] = ()

    @property
    def nodes(self) -> range:
        """The ids of the voters, followed by those of the empty nodes that may join."""
        return range(1, max((join.peer for join in self.joins), default=self.voters) + 1)

    def is_prompt(self, message: Message) -> bool:
        """Return whether a message arrives at once or never."""
        is_pre = isinstance(message, VoteRequest | VoteReply) and message.pre
        return is_pre or isinstance(message, self.prompt)

    def events(self, node: int) -> list[Event]:
        """Return what may happen to a node, apart from messages and the passing of time."""
        kinds = {Kind.TICK, Kind.SYNC, *self.once, *([Kind.RETRY] if self.has_retries else [])}
        events = [join for join in self.joins if join.node == node]
        for kind in (kind for kind in Kind if kind in kinds):
            if kind in (Kind.TRANSFER, Kind.RECONNECT, Kind.RETRY):
                events += [Event(kind, node, peer=peer) for peer in self.nodes if peer != node]
            else:
                events.append(Event(kind, node))
        return events


_VOTES = (VoteRequest, VoteReply)
_ALL = (object,)
_CRASH = frozenset({Kind.CRASH})

_LEASE = Model(
    last_term=3,
    has_leader=True,
    idle_terms=(3,),
    is_timed=True,
    rounds=2,
    once=_CRASH | {Kind.TRANSFER},
)
_LATE_VOTES = Model(
    last_term=3,
    idle_terms=(2, 3),
    has_pre_votes=True,
    has_slow_disks=True,
    prompt=(VoteRequest,),
    keeps_old_messages=True,
    once=_CRASH,
)
_CONFLICTS = Model(last_term=3, has_slow_disks=True, prompt=_VOTES, once=_CRASH)
_FOUR_TERMS = Model(last_term=5, idle_terms=(5,), prompt=_ALL, has_retries=True)
_SNAPSHOT = Model(
    last_term=2,
    candidacies=((1, 2),),
    has_slow_disks=True,
    prompt=_VOTES,
    once=_CRASH | {Kind.PROPOSE, Kind.COMPACT, Kind.RECONNECT},
)
_OLD_REPLIES = Model(
    last_term=2, has_leader=True, rounds=2, once=frozenset({Kind.PROPOSE, Kind.RECONNECT})
)
_REPLACEMENT = Model(
    last_term=3,
    has_leader=True,
    prompt=_ALL,
    has_retries=True,
    joins=tuple(Event(Kind.JOIN, leader, peer=4, slot=2) for leader in (1, 2)),
)
# Two leaders' changes can have disjoint majorities only if they begin with an even number of
# voters. Node 1 fills the vacant slot, while node 2 replaces node 1.
_RIVAL_CHANGES = Model(
    last_term=4,
    voters=4,
    slots=5,
    has_leader=True,
    idle_terms=(4,),
    candidacies=((2, 3), (1, 3), (1, 4)),
    prompt=_ALL,
    cuts=({1, 2}, {1, 3}),
    joins=(Event(Kind.JOIN, 1, peer=5, slot=4), Event(Kind.JOIN, 2, peer=6, slot=0)),
)

SMALL = {
    "lease": _LEASE,
    "four-terms": replace(_FOUR_TERMS, candidacies=((1, 2), (2, 3), (1, 4), (2, 5))),
    "replacement": replace(_REPLACEMENT, candidacies=((2, 3),)),
    "snapshot": replace(_SNAPSHOT, has_slow_disks=False),
    "conflicts": replace(_CONFLICTS, candidacies=((1, 2), (2, 3))),
    "late-votes": replace(_LATE_VOTES, candidacies=((1, 2), (2, 2), (1, 3), (2, 3))),
    "old-replies": _OLD_REPLIES,
    "rival-changes": _RIVAL_CHANGES,
}
LARGE = {
    "conflicts-large": replace(_CONFLICTS, candidacies=((1, 2), (2, 2), (1, 3), (2, 3), (3, 3))),
    "snapshot-large": _SNAPSHOT,
    "old-replies-large": replace(_OLD_REPLIES, has_slow_disks=True, once=_SNAPSHOT.once),
    "late-votes-large": _LATE_VOTES,
    "four-terms-large": replace(
        _FOUR_TERMS, candidacies=((1, 2), (2, 3), (1, 4), (3, 4), (1, 5), (2, 5), (3, 5))
    ),
    "replacement-large": _REPLACEMENT,
}
MODELS = SMALL | LARGE
