"""Text scenarios for the Raft core: commands, each followed by its expected output.

A line that begins with `> ` is a command, the indented lines below it are its output, and
everything else is prose. In `server`, `python -m tests.raft.raft_scenario --rewrite [FILE …]`
runs the given scenarios (all by default) and updates their expected output. Review the diff.

Nothing happens automatically: messages wait on their link until a command delivers them, and the
clock moves only when a command advances it. Disks sync immediately unless they are marked as slow.
There is no randomness: each node campaigns after 400 ms plus its patience, (id - 1) × 110 ms.

Commands
    cluster N [window=N] [append=BYTES]   start nodes 1 to N, founded in entry 1 of term 1
    log N term T: TERMS         restart N with term T and entries of these terms on disk
    term N T                    restart N with its existing log and a newer term
    patience N MS
    elect N                     advance time for N only until it campaigns, then `settle`
    propose N TEXT              propose one entry; print its index, or that it was refused
    show [N …]                  `*`: not synced yet; (3/1): compacted up to entry 3 of term 1
    peers N                     print leader N's view of its peers
    deliver                     deliver messages, including new ones, until none are left
    deliver A->B … [last]       deliver each link's messages in turn (or only the last one)
    drop A->B …   double A->B   drop or duplicate the messages waiting on a link
    cut N | A->B   heal         start or stop dropping all messages on a node or link
    tick N[,M] MS               advance time for these nodes only, in 50 ms steps
    run MS                      tick all nodes and deliver in 10 ms steps; print the leader
    settle                      the same as `run 100`
    gap MS                      advance time without ticks, as if all nodes had stalled
    pause N   resume N          while N is paused, messages to it are queued
    disk N slow|fast            a slow disk syncs only on a `sync` command
    sync N [first]              sync all pending saves, or only the first
    crash N   start N           unsynced saves are lost
    transfer N M
    compact N INDEX TRAILING
    empty N   join L N SLOT     create an empty node; announce it to leader L
    stamps N                    print the cluster time of each entry, in ms
    unreachable N M             N's driver reports a broken connection to M
"""

import re
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.core import Raft, founding_entry
from ticketing_server.raft.messages import (
    BATCH,
    NOOP,
    Append,
    AppendReply,
    Entry,
    HardState,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from ticketing_server.raft.state import LEADER, Effects
from ticketing_server.raft.timing import MS, Timing, Windows

from tests.raft.raft_network import CLUSTER, Checks, Disk

_TIMING = Timing(extra_max_ns=0)
"""No link is slow, so a restarted node needn't wait for a promise. test_raft_slow_links.py does."""
SCENARIOS = Path(__file__).parent / "scenarios"
_PROBING_NS = 50 * MS


@dataclass
class Host:
    """One node with its disk and its simulation settings."""

    disk: Disk = field(default_factory=Disk)
    core: Raft | None = None
    patience_ns: int = 0
    is_slow: bool = False
    is_paused: bool = False
    held: list[tuple[int, Message]] = field(default_factory=list)
    role: str = ""


def described(message: Message) -> str:
    """Return a one-line description of a message."""
    head = f"{message.sender}->{message.to}"
    if isinstance(message, Append):
        entries = " ".join(f"{entry.index}/{entry.term}" for entry in message.entries)
        after = f"after {message.prev_index}/{message.prev_term}"
        text = f"append {after} [{entries}] commit {message.commit}"
    elif isinstance(message, AppendReply):
        text = f"has up to {message.index}"
        if not message.accepted:
            hint = f"{message.hint_index}/{message.hint_term}"
            text = f"refuses after {message.index}, perhaps {hint}"
    elif isinstance(message, Heartbeat):
        text = f"heartbeat {message.round} commit {message.commit}"
    elif isinstance(message, HeartbeatReply):
        text = f"heard {message.round}"
    elif isinstance(message, VoteRequest):
        kind = "would you vote" if message.pre else "vote"
        by = " by transfer" if message.transfer else ""
        text = f"{kind} for {message.term}{by}? log ends {message.last_index}/{message.last_term}"
    elif isinstance(message, VoteReply):
        answer = "yes" if message.granted else "no"
        text = f"{answer}{' (would)' if message.pre else ''}, for {message.campaign}"
    elif isinstance(message, InstallSnapshot):
        text = f"snapshot of {message.snapshot.index}/{message.snapshot.term}"
    else:
        assert isinstance(message, TimeoutNow)
        text = "take the lead"
    return f"{head} (term {message.term}) {text}"


class Scenario:
    """Runs scenario commands. `out` holds the current command's output."""

    def __init__(self) -> None:
        self.out: list[str] = []
        self.windows = Windows()
        self.configuration = Configuration()
        self._begin()

    def _begin(self) -> None:
        self.now_ns = 0
        self.hosts: dict[int, Host] = {}
        self.queue: list[Message] = []
        self.cuts: set[tuple[int, int]] = set()
        self.checks = Checks()

    def command(self, line: str) -> list[str]:
        """Run one command and return its output."""
        self.out = []
        name, *words = line.split()
        run: Callable[..., None] = getattr(self, f"do_{name}")
        run(*words)
        return self.out

    # Nodes

    def do_cluster(self, size: str, *options: str) -> None:
        self._begin()
        chosen = dict(option.split("=") for option in options)
        self.windows = Windows(
            messages=int(chosen.get("window", 64)), append_bytes=int(chosen.get("append", 1 << 19))
        )
        nodes = range(1, int(size) + 1)
        self.configuration = Configuration(
            CLUSTER, tuple((node - 1, node) for node in nodes), int(size)
        )
        for node in nodes:
            self.do_empty(str(node))
            self.core(str(node)).found(founding_entry(self.configuration), self.now_ns)
            self._after(node)

    def do_empty(self, node: str) -> None:
        self.hosts[int(node)] = Host(patience_ns=(int(node) - 1) * 110 * MS)
        self.do_start(node)

    def do_log(self, node: str, _term: str, term: str, *terms: str) -> None:
        disk = self.hosts[int(node)].disk
        disk.hard_state = HardState(int(term.rstrip(":")), vote=None)
        disk.entries = {
            index: Entry(index, int(of), BATCH, stamp=0, payload=b"of %s" % of.encode())
            for index, of in enumerate(terms, 1)
        }
        disk.entries[1] = founding_entry(self.configuration)
        self.do_start(node)

    def do_term(self, node: str, term: str) -> None:
        self.hosts[int(node)].disk.hard_state = HardState(int(term), vote=None)
        self.do_start(node)

    def do_start(self, node: str) -> None:
        host = self.hosts[int(node)]

        def patience() -> Iterator[int]:
            while True:
                yield host.patience_ns

        host.core = Raft(
            int(node), host.disk.restored(), patience(), self.now_ns, _TIMING, self.windows
        )
        host.held = []
        host.role = host.core.role
        self._after(int(node))

    def do_crash(self, node: str) -> None:
        host = self.hosts[int(node)]
        host.core = None
        lost = len(host.disk.unsynced)
        host.disk.unsynced.clear()
        self.queue = [message for message in self.queue if message.to != int(node)]
        if lost:
            self.out.append(f"{lost} unsynced saves lost")

    def do_patience(self, node: str, ms: str) -> None:
        self.hosts[int(node)].patience_ns = int(ms) * MS

    def do_pause(self, node: str) -> None:
        self.hosts[int(node)].is_paused = True

    def do_resume(self, node: str) -> None:
        self.hosts[int(node)].is_paused = False

    def core(self, node: str) -> Raft:
        """Return a running node's Raft core."""
        core = self.hosts[int(node)].core
        assert core is not None, f"node {node} is down"
        return core

    # Disks

    def do_disk(self, node: str, speed: str) -> None:
        self.hosts[int(node)].is_slow = speed == "slow"
        if speed == "fast":
            self.do_sync(node)

    def do_sync(self, node: str, which: str = "all") -> None:
        host = self.hosts[int(node)]
        if host.core is None or not host.disk.unsynced:
            return
        number = host.disk.unsynced[0 if which == "first" else -1].number
        host.disk.sync(number)
        host.core.synced(number, self.now_ns)
        for _, message in [held for held in host.held if held[0] <= number]:
            self._send(message)
        host.held = [held for held in host.held if held[0] > number]
        self._after(int(node))

    # Effects

    def _after(self, node: int) -> None:
        host = self.hosts[node]
        core = host.core
        assert core is not None
        effects = core.take(self.now_ns)
        self._check_and_report(node, host, core, effects)
        for message in effects.now:
            self._send(message)
        host.held += [(effects.after, message) for message in effects.after_sync]
        if effects.save is not None:
            host.disk.unsynced.append(effects.save)
        if effects.elected:
            core.propose(b"noop", self.now_ns, NOOP)
            self._after(node)
        elif effects.save is not None and not host.is_slow:
            self.do_sync(str(node))

    def _check_and_report(self, node: int, host: Host, core: Raft, effects: Effects) -> None:
        self.checks.after(core, effects)
        if core.role != host.role:
            host.role = core.role
            self.out.append(f"{self.now_ns // MS} ms: {node} is {core.role}, term {core.term}")
        elif any(isinstance(message, VoteRequest) and message.pre for message in effects.now):
            self.out.append(f"{self.now_ns // MS} ms: {node} asks again")

    def _send(self, message: Message) -> None:
        self.checks.sent(message)
        if (message.sender, message.to) not in self.cuts:
            self.queue.append(message)

    # Messages

    def _deliver(self, message: Message) -> bool:
        host = self.hosts.get(message.to)
        if host is None or host.core is None:
            return False
        host.core.step(message, self.now_ns)
        self._after(message.to)
        return True

    def _is_open(self, message: Message) -> bool:
        host = self.hosts.get(message.to)
        return host is None or not host.is_paused

    def do_deliver(self, *links: str) -> None:
        if not links:
            while any(self._is_open(message) for message in self.queue):
                self._deliver_all(self.queue)
            return
        for link in links:
            if link != "last":
                waiting = [m for m in self.queue if (m.sender, m.to) == self._ends(link)]
                self._deliver_all(waiting[-1:] if links[-1] == "last" else waiting)

    def _deliver_all(self, messages: list[Message]) -> None:
        for message in [m for m in messages if self._is_open(m)]:
            self.queue.remove(message)
            self.out.append(described(message))
            self._deliver(message)

    def _flow(self) -> None:
        for _ in range(100_000):
            message = next((m for m in self.queue if self._is_open(m)), None)
            if message is None:
                return
            self.queue.remove(message)
            self._deliver(message)
        raise AssertionError("messages never end")

    def do_drop(self, *links: str) -> None:
        ends = [self._ends(link) for link in links]
        self.queue = [m for m in self.queue if (m.sender, m.to) not in ends]

    def do_double(self, link: str) -> None:
        self.queue += [m for m in self.queue if (m.sender, m.to) == self._ends(link)]

    def do_cut(self, what: str) -> None:
        if "->" in what:
            self.cuts.add(self._ends(what))
        else:
            for other in self.hosts:
                self.cuts |= {(int(what), other), (other, int(what))}
        self.queue = [m for m in self.queue if (m.sender, m.to) not in self.cuts]

    def do_heal(self) -> None:
        self.cuts.clear()

    @staticmethod
    def _ends(link: str) -> tuple[int, int]:
        one, other = link.split("->")
        return int(one), int(other)

    # Time

    def _tick(self, node: int) -> None:
        host = self.hosts[node]
        if host.core is not None and not host.is_paused:
            host.core.tick(self.now_ns)
            self._after(node)

    def do_tick(self, nodes: str, ms: str) -> None:
        until = self.now_ns + int(ms) * MS
        while self.now_ns < until:
            self.now_ns = min(until, self.now_ns + _PROBING_NS)
            for node in nodes.split(","):
                self._tick(int(node))

    def do_run(self, ms: str) -> None:
        until = self.now_ns + int(ms) * MS
        while self.now_ns < until:
            self.now_ns += 10 * MS
            for node in self.hosts:
                self._tick(node)
            self._flow()

    def do_settle(self) -> None:
        self.do_run("100")

    def do_gap(self, ms: str) -> None:
        self.now_ns += int(ms) * MS

    def do_elect(self, node: str) -> None:
        core = self.core(node)
        before = core.term
        while core.role != LEADER and core.term == before and not self.queue:
            self.do_tick(node, "50")
        self._flow()
        self.do_settle()

    # Driver commands

    def do_propose(self, node: str, text: str) -> None:
        core = self.core(node)
        index = core.propose(text.encode(), self.now_ns)
        self.out.append("refused" if index is None else f"entry {index}/{core.term}")
        self._after(int(node))

    def do_transfer(self, node: str, target: str) -> None:
        chosen = self.core(node).transfer(self.now_ns, int(target))
        self.out.append("refused" if chosen is None else f"to {chosen}")
        self._after(int(node))

    def do_compact(self, node: str, index: str, trailing: str) -> None:
        host = self.hosts[int(node)]
        host.disk.snapshot = self.core(node).compact(int(index), int(trailing))

    def do_join(self, leader: str, node: str, slot: str) -> None:
        self.core(leader).join(int(node), int(slot), self.now_ns)
        self._after(int(leader))

    def do_unreachable(self, node: str, peer: str) -> None:
        self.core(node).unreachable(int(peer))
        self._after(int(node))

    # Output

    def do_show(self, *nodes: str) -> None:
        for node in nodes or map(str, self.hosts):
            core = self.hosts[int(node)].core
            if core is None:
                self.out.append(f"{node} down")
                continue
            log = core.log
            base = [f"({log.base_index}/{log.base_term})"] if log.base_index else []
            terms = [
                f"{log.term(index)}{'*' if index > core.stable_index else ''}"
                for index in range(log.base_index + 1, log.last_index + 1)
            ]
            named = core.named_leader(self.now_ns)
            voters = ",".join(map(str, sorted(core.configuration.voters))) or "none"
            usual = voters == ",".join(str(n) for n in sorted(self.configuration.voters))
            self.out.append(
                f"{node} {core.role}, term {core.term}, log {' '.join(base + terms) or 'empty'}, "
                f"commit {core.commit}, applied {core.applied}, names {named or 'nobody'}"
                f"{'' if usual else f', voters {voters}'}"
            )

    def do_stamps(self, node: str) -> None:
        log = self.core(node).log
        stamps = (log.stamp(index) // MS for index in range(1, log.last_index + 1))
        self.out.append(" ".join(str(stamp) for stamp in stamps))

    def do_peers(self, node: str) -> None:
        for peer, progress in self.core(node).peers.items():
            text = f"{peer} {progress.state}, match {progress.match}, next {progress.next}"
            if progress.inflight_messages:
                text += f", {progress.inflight_messages} on their way"
            self.out.append(text + (", paused" if progress.paused else ""))


def rewritten(text: str) -> str:
    """Run a scenario and return its text with the output updated."""
    scenario = Scenario()
    lines: list[str] = []
    for line in text.splitlines():
        if re.match(r" +\S", line):
            continue
        lines.append(line)
        if line.startswith("> "):
            lines += [f"    {printed}" for printed in scenario.command(line[2:])]
    return "\n".join(lines) + "\n"


def main(arguments: list[str]) -> int:
    """Rewrite the given scenarios, or all of them if none are given."""
    if arguments[:1] != ["--rewrite"]:
        print(__doc__)
        return 2
    for path in [Path(name) for name in arguments[1:]] or sorted(SCENARIOS.glob("*.txt")):
        path.write_text(rewritten(path.read_text(encoding="utf-8")), encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
