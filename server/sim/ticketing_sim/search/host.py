"""One real Raft core, with a disk and the least that a driver must do."""

from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field

from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.core import FOUNDING_TERM, Raft
from ticketing_server.raft.leader import Leader
from ticketing_server.raft.messages import NOOP, HardState, HeartbeatReply, Message, Snapshot
from ticketing_server.raft.progress import Progress
from ticketing_server.raft.saves import Save
from ticketing_server.raft.state import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, Restored
from ticketing_server.raft.timing import Timing, Windows

from ticketing_sim.search.checks import Committed, Elected, Fact, Terms, View
from ticketing_sim.search.fields import NOW_NS, STEP_NS, Shift, simplify
from ticketing_sim.search.models import Event, Kind, Model


class _NoJitter(Iterator[int]):
    """Draws the shortest timeouts. A late tick stands for a longer one."""

    def __next__(self) -> int:
        return 0


class Core(Raft):
    """The real core. A model may lift two rules, each of which only prevents elections."""

    def __init__(self, model: Model, node: int, disk: Restored) -> None:
        """Start from a disk. Each `Append` carries one entry, so a log can end anywhere."""
        timing = Timing()
        if not model.is_timed:
            timing = Timing(heartbeat_ns=0 if model.rounds else STEP_NS, replace_ns=0)
        self.is_timed, self.has_pre_votes = model.is_timed, model.has_pre_votes
        super().__init__(node, disk, _NoJitter(), NOW_NS, timing, Windows(append_bytes=1))

    def _refuses_votes(self) -> bool:
        return self.is_timed and super()._refuses_votes()

    def _change(self, role: str | None, *, is_transfer: bool = False) -> None:
        if role == PRE_CANDIDATE and not self.has_pre_votes:
            role = CANDIDATE
        super()._change(role, is_transfer=is_transfer)

    def become(self, role: str) -> None:
        """Take a role without waiting for a timer."""
        self._change(role)

    @property
    def rounds(self) -> int:
        """How many rounds of heartbeats this leader has begun."""
        return self._state.rounds.last if isinstance(self._state, Leader) else 0


@dataclass
class Output:
    """What the rest of the cluster, and the checks, learn from an event."""

    messages: list[Message] = field(default_factory=list)
    facts: list[Fact] = field(default_factory=list)


class Host:
    """A node. It is copied for every event, so its methods take the model instead of keeping it."""

    def __init__(self, model: Model, node: int) -> None:
        """Start a founder with the cluster's first entry, or a learner with nothing."""
        self.disk = Restored()
        if node <= model.voters:
            members = tuple((slot, slot + 1) for slot in range(model.voters))
            founding = Snapshot(1, FOUNDING_TERM, 0, Configuration(b"c" * 16, members, model.slots))
            self.disk = Restored(HardState(FOUNDING_TERM), founding)
        self.core = Core(model, node, self.disk)
        self.writes: list[tuple[Save, tuple[Message, ...]]] = []
        """The unsynced writes, each with the messages that wait for it."""

    def handle(self, model: Model, event: Event) -> Output:
        """Let an event happen, and carry out the core's effects."""
        output, commit = Output(), self.core.commit
        self._call(model, event, output)
        self._take_effects(model, output)
        while self.writes and not model.has_slow_disks:
            self._sync(output)
            self._take_effects(model, output)
        core = self.core
        if core.role == LEADER:
            output.facts += [
                Committed(entry.index, entry.term, core.term, core.history.voters)
                for entry in core.log.slice(commit + 1, core.commit)
            ]
        return output

    def _call(self, model: Model, event: Event, output: Output) -> None:
        core = self.core
        match event.kind:
            case Kind.RECEIVE | Kind.RECEIVE_SLOWLY if event.message:
                core.measured(STEP_NS if event.kind is Kind.RECEIVE_SLOWLY else 0)
                core.step(event.message, NOW_NS)
            case Kind.TICK:
                core.tick(NOW_NS)
            case Kind.SYNC if self.writes:
                self._sync(output)
            case Kind.CRASH:
                self.core, self.writes = Core(model, event.node, self.disk), []
            case Kind.PROPOSE:
                core.propose(b"", NOW_NS)
            case Kind.COMPACT if not self.writes and core.applied > core.log.base_index:
                later = tuple(entry for entry in self.disk.entries if entry.index > core.applied)
                self.disk = Restored(self.disk.hard_state, core.compact(core.applied, 0), later)
            case Kind.TRANSFER:
                core.transfer(NOW_NS, event.peer)
            case Kind.RECONNECT:
                core.reconnected(event.peer)
            case Kind.RETRY if core.role == LEADER and event.peer in core.peers:
                if core.peers[event.peer].match < core.log.last_index:
                    core.unreachable(event.peer)
                    core.step(HeartbeatReply(event.peer, event.node, core.term, 1), NOW_NS)
            case Kind.JOIN:
                core.join(event.peer, event.slot, NOW_NS)

    def _take_effects(self, model: Model, output: Output) -> None:
        core = self.core
        effects = core.take(NOW_NS)
        if effects.save:
            self.writes.append((effects.save, ()))
        for at, (save, held) in enumerate(self.writes):
            if save.number == effects.after:
                self.writes[at] = (save, tuple(dict.fromkeys((*held, *effects.after_sync))))
        if effects.elected:
            output.facts.append(Elected(core.term, core.node_id))
            if core.term in model.idle_terms:
                core.become(FOLLOWER)
                return
        output.messages += effects.now
        if effects.elected:
            core.propose(b"", NOW_NS, NOOP)
            self._take_effects(model, output)

    def _sync(self, output: Output) -> None:
        save, held = self.writes.pop(0)
        hard_state, snapshot, entries = self.disk
        if save.snapshot:
            snapshot, entries = save.snapshot, ()
        if save.entries:
            entries = (*(it for it in entries if it.index < save.entries[0].index), *save.entries)
        self.disk = Restored(save.hard_state or hard_state, snapshot, entries)
        self.core.synced(save.number, NOW_NS)
        output.messages += held

    def is_within(self, model: Model) -> bool:
        """Return whether this node has stayed within the model's bounds."""
        core = self.core
        if core.role in (PRE_CANDIDATE, CANDIDATE):
            term = core.term + (core.role == PRE_CANDIDATE)
            may_stand = model.candidacies is None or (core.node_id, term) in model.candidacies
            return may_stand and term <= model.last_term
        return core.rounds <= max(model.rounds, 1)

    def simplify(self, passed_ns: int = 0) -> Hashable:
        """Let time pass, apply the rules of `fields`, and return a value to compare hosts by."""
        core, synced = self.core, self.core.saves.done
        if core.role != LEADER:
            # A former leader reads only the ids.
            core.peers = {peer: Progress(0, 0) for peer in sorted(core.peers)}
        self.writes = [(it._replace(number=it.number - synced), held) for it, held in self.writes]
        return simplify(core, Shift(core.is_timed, passed_ns, synced)), self.disk, *self.writes

    def view(self) -> View:
        """Return what the checks need."""
        core, log = self.core, self.core.log
        base = self.disk.snapshot or Snapshot(0, 0, 0, Configuration())
        entries = log.slice(log.base_index + 1)
        return View(
            node=core.node_id,
            role=core.role,
            term=core.term,
            may_answer=core.is_timed and core.has_leader_lease,
            sees_loss=core.is_reverted or any(peer.is_reverted for peer in core.peers.values()),
            commit=core.commit,
            log=Terms(log.base_index, (log.base_term, *(entry.term for entry in entries))),
            disk=Terms(base.index, (base.term, *(entry.term for entry in self.disk.entries))),
            disk_term=self.disk.hard_state.term,
        )


def start(model: Model) -> tuple[list[Host], frozenset[Fact]]:
    """Return the hosts with which a search begins, and what has happened among them."""
    hosts = [Host(model, node) for node in model.nodes]
    facts: list[Fact] = []
    if model.has_leader:
        for host in hosts:
            host.simplify(passed_ns=2 * STEP_NS)
        hosts[0].core.become(CANDIDATE)
        events = [Event(Kind.SYNC, 1)]
        while events:
            event = events.pop(0)
            host = hosts[event.node - 1]
            output = host.handle(model, event)
            facts += output.facts
            events += [Event(Kind.RECEIVE, message.to, message) for message in output.messages]
            events += [Event(Kind.SYNC, event.node)] * len(host.writes)
    return hosts, frozenset(facts)
