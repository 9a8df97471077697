"""The leader role: log replication, heartbeats and leadership transfer."""

from collections import deque
from typing import NamedTuple

from ticketing_server.raft.configuration import decode_member, majority_of
from ticketing_server.raft.members import next_change
from ticketing_server.raft.messages import (
    BATCH,
    FROM_LEADER,
    NOOP,
    REMOVE,
    Append,
    AppendReply,
    Entry,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    Reverted,
    TimeoutNow,
)
from ticketing_server.raft.progress import PROBE, REPLICATE, SNAPSHOT, Progress
from ticketing_server.raft.rounds import Rounds
from ticketing_server.raft.state import FOLLOWER, LEADER, NodeState
from ticketing_server.raft.step_down import LATE, UNDELIVERED
from ticketing_server.raft.timing import MS

_COMMITS_TIMED = 8


class Transfer(NamedTuple):
    """A leadership transfer that is in progress."""

    target: int
    until_ns: int
    is_sent: bool
    """Whether the target node has been asked to start an election.

    If so, it could become the leader at any moment, so this node must stop replying to clients.
    """


class Leader:
    """The leader role. A new instance is created for each term.

    Invariants: the leader lease counts from when a round was sent, and ends before the majority
    that acknowledged the round may vote. After `TimeoutNow`, it never resumes in this term.
    """

    name = LEADER

    def __init__(self, node: NodeState) -> None:
        """Become the leader for the current term, and send the first round of heartbeats."""
        log = node.log
        self.peers = {
            peer: Progress(log.last_index + 1, node.now_ns)
            for peer in sorted(node.history.voters - {node.node_id})
        }
        """Replication progress for the other voters and learners, by node id."""
        self.rounds = Rounds(node.now_ns)
        self.transfer_target: Transfer | None = None
        self._node = node
        self._last_index_at_election = log.last_index
        self._base_stamp = log.last_stamp
        self._elected_ns = node.now_ns
        self._noop_index = 0
        self._step_down_cause = ""
        self._leader_lease_seen_ns = node.now_ns
        """When a heartbeat reply last found the leader lease running."""
        self._commit_times_ns: deque[int] = deque(maxlen=_COMMITS_TIMED)
        """How long a majority took to sync each of the latest groups of entries."""
        self._uncommitted_bytes = sum(entry.size for entry in log.slice(node.commit + 1))
        self._begin_round()

    def step(self, message: Message) -> str | None:
        """Handle a message from the current term. The node always remains the leader."""
        if message.sender in self.peers and self.peers[message.sender].is_reverted:
            return None
        if isinstance(message, AppendReply):
            self._on_append_reply(message)
        elif isinstance(message, HeartbeatReply):
            self._on_heartbeat_reply(message)
        elif isinstance(message, FROM_LEADER):
            raise AssertionError(f"two leaders in term {self._node.term}: {message}")
        return None

    def tick(self) -> str | None:
        """Handle expired timers. Return `FOLLOWER` if this node must step down."""
        node = self._node
        now, timing = node.now_ns, node.timing
        if not node.is_alone:
            unheard_ns = now - self.rounds.confirmed_sent_ns
            if unheard_ns >= timing.step_down_ns or self._disk_lags():
                return FOLLOWER
            if self._step_down_cause:
                node.campaign_backoff.add(self._step_down_cause, now)
                return FOLLOWER
        transfer = self.transfer_target
        if transfer is not None and now >= transfer.until_ns:
            self.transfer_target = None
            if transfer.is_sent:
                return FOLLOWER
        if now - self.rounds.begun_ns >= timing.heartbeat_ns:
            self._begin_round()
        self._replace_members()
        return None

    def _disk_lags(self) -> bool:
        """Return whether the cluster is better off with another leader than with this disk.

        If all disks are slow, an election would only interrupt the service.
        """
        node, timing = self._node, self._node.timing
        limit_ns = timing.sync_dead_ns
        if node.commit > node.stable_index:
            usual_ns = timing.sync_lag_factor * max(self._commit_times_ns, default=0)
            limit_ns = min(limit_ns, max(usual_ns, timing.sync_hangs_ns))
        return node.saves.waited_ns(node.now_ns) >= limit_ns

    def cut_off(self) -> list[int]:
        """Return the peers that answer heartbeats, but haven't received entries for too long."""
        node, timing = self._node, self._node.timing
        slack_ns = timing.delivery_round_trips * (node.now_ns - self.rounds.confirmed_sent_ns)
        found = []
        for node_id, peer in self.peers.items():
            needs_snapshot = peer.next <= node.log.base_index
            limit_ns = timing.snapshot_delivery_ns if needs_snapshot else timing.delivery_ns
            is_late = peer.delivery.missing_ns >= limit_ns + slack_ns
            if is_late and peer.is_recently_active(node.now_ns, timing):
                found.append(node_id)
        return found

    def _is_undelivered(self) -> bool:
        """Return whether peers that are cut off keep this leader from having a majority."""
        node = self._node
        cut_off = node.history.voters.intersection(self.cut_off())
        reached = [
            voter
            for voter in node.history.voters - cut_off
            if voter == node.node_id
            or self.peers[voter].is_recently_active(node.now_ns, node.timing)
        ]
        return bool(cut_off) and len(reached) < node.configuration.majority

    def _request_step_down(self, cause: str) -> None:
        """Step down at the next `tick`, unless another leader would probably do no better."""
        node = self._node
        others = node.history.voters - {node.node_id}
        untried = sum(not self.peers[voter].has_given_way for voter in others)
        # If more nodes have failed than the cluster can spare, probably every link is broken.
        is_hopeless = untried < node.configuration.majority
        is_hopeless = is_hopeless or node.campaign_backoff.had_no_successor(
            node.heard_ns, node.now_ns
        )
        if not is_hopeless or node.now_ns - self._elected_ns >= node.timing.futile_step_down_ns:
            self._step_down_cause = cause

    def wake_ns(self) -> int | None:
        """Return the deadline for the next call to `tick`, or None if no timer is running."""
        if not self.peers:
            return None
        due = self.rounds.begun_ns + self._node.timing.heartbeat_ns
        return min(due, self.transfer_target.until_ns) if self.transfer_target else due

    def unreachable(self, peer: int) -> None:
        """Probe a peer again, because the connection was lost or a snapshot didn't arrive."""
        if peer in self.peers:
            self.peers[peer].become_probe()

    def reconnected(self, to: int) -> None:
        """Make a returning peer answer a heartbeat before it gets a snapshot.

        The heartbeat shows the peer whether it was reverted, and a snapshot would hide that.
        """
        peer = self.peers.get(to)
        if peer is not None and 0 < peer.match < self._node.log.base_index:
            peer.pause(self.rounds.last)

    # Heartbeats

    def _begin_round(self) -> None:
        node = self._node
        number = self.rounds.begin(node.now_ns)
        for to, peer in self.peers.items():
            if peer.is_reverted:
                node.send(Reverted(node.node_id, to, node.term))
                continue
            commit = min(node.commit, peer.match)
            node.send(Heartbeat(node.node_id, to, node.term, commit, number))

    def has_leader_lease(self, now_ns: int) -> bool:
        """Return whether this node has the leader lease, and so is the only leader.

        It may apply log entries only while this is true.
        """
        if self._node.is_alone:
            return True
        if self.transfer_target is not None and self.transfer_target.is_sent:
            return False
        return self.rounds.confirmed > 0 and self._is_within_leader_lease(now_ns)

    def _is_within_leader_lease(self, now_ns: int) -> bool:
        age_ns = now_ns - self.rounds.confirmed_sent_ns
        return age_ns < self._node.timing.leader_lease_ns or self.has_extended_leader_lease(now_ns)

    def has_extended_leader_lease(self, now_ns: int) -> bool:
        """Return whether a majority's heartbeat replies, with their extensions, still count.

        Only current voters count, because two membership changes could replace the majority that
        promised before its timeout extensions end.
        """
        node = self._node
        promised = sum(
            voter == node.node_id or now_ns < self.peers[voter].leader_lease_until_ns
            for voter in node.history.voters
        )
        return promised >= node.configuration.majority

    def _on_heartbeat_reply(self, message: HeartbeatReply) -> None:
        node = self._node
        peer = self._heard_from(message)
        received = None if message.received is None else max(message.received, peer.match)
        if received is not None:
            peer.had_space_ns = node.now_ns
        if message.is_receiving:
            # However slow the link is, another leader or another attempt would only start again.
            received = None
            peer.snapshot_ns = node.now_ns
        peer.delivery.reported(received, node.now_ns)
        peer.has_given_way = message.has_given_way
        if (sent_ns := self.rounds.sent_ns(message.round)) is not None:
            extra_ns = min(message.extra_ms * MS, node.timing.extra_max_ns)
            until_ns = sent_ns + node.timing.leader_lease_ns + extra_ns
            peer.leader_lease_until_ns = max(peer.leader_lease_until_ns, until_ns)
        if self._is_within_leader_lease(node.now_ns):
            self._leader_lease_seen_ns = node.now_ns
        if node.now_ns - self._leader_lease_seen_ns >= node.timing.no_leader_lease_max_ns:
            self._request_step_down(LATE)
        elif peer.delivery.missing_ns and self._is_undelivered():
            self._request_step_down(UNDELIVERED)
        if (
            peer.state == SNAPSHOT
            and node.now_ns - peer.snapshot_ns >= node.timing.snapshot_retry_ns
        ):
            # The peer is alive but hasn't acknowledged the snapshot, perhaps because its disk was
            # full. Probe it again, so that the snapshot is resent if necessary.
            peer.become_probe()
        if peer.state == SNAPSHOT and peer.snapshot is not None:
            # The peer's acknowledgement of the snapshot may have been lost. Send an empty `Append`,
            # so that the reply shows whether the peer has the snapshot.
            self._send_append(message.sender, peer.snapshot.index, peer.snapshot.term, ())
            return
        peer.heard_round(message.round)
        if peer.match < node.log.last_index or peer.state == PROBE:
            # Send an `Append` even if there are no new entries. If an earlier `Append` was lost,
            # the peer rejects this one, which reveals the loss.
            self._replicate(message.sender, even_empty=True)

    def _heard_from(self, message: AppendReply | HeartbeatReply) -> Progress:
        node = self._node
        peer = self.peers[message.sender]
        peer.heard_ns = node.now_ns
        peer.answered = True
        if message.round > peer.round:
            peer.round = message.round
            acknowledged = [
                self.rounds.last if voter == node.node_id else self.peers[voter].round
                for voter in node.history.voters
            ]
            self.rounds.confirm(majority_of(acknowledged, node.configuration.majority))
        return peer

    # Entries

    @property
    def may_propose(self) -> bool:
        """Whether `propose` is currently accepting commands."""
        node = self._node
        unsynced = node.log.last_index - max(node.stable_index, self._last_index_at_election)
        return (
            not node.is_full
            and self._noop_index > 0
            and self.transfer_target is None
            and unsynced < node.windows.unsynced_entries
            and self._uncommitted_bytes <= node.windows.uncommitted_bytes
        )

    def cluster_time(self, now_ns: int) -> int:
        """Return the timestamp that a new entry would get."""
        return max(self._node.log.last_stamp, self._base_stamp + now_ns - self._elected_ns)

    def propose(self, kind: int, payload: bytes) -> int | None:
        """Append a command and return its index, or None if commands aren't being accepted.

        The first command of a term must be a NOOP, and later commands must not be.
        """
        if kind == NOOP:
            if self._noop_index:
                return None
            self._noop_index = self._node.log.last_index + 1
        elif not self.may_propose:
            return None
        return self._append(kind, payload)

    def _append(self, kind: int, payload: bytes) -> int:
        node = self._node
        index = node.log.last_index + 1
        entry = Entry(index, node.term, kind, self.cluster_time(node.now_ns), payload)
        node.append((entry,))
        self._uncommitted_bytes += entry.size
        if kind == REMOVE:
            self.peers.pop(decode_member(payload)[1], None)
        for to in self.peers:
            self._replicate(to)
        if kind != BATCH:
            # A change of members can lower the majority. New requests can't commit anything.
            self.advance_commit()
        return index

    def _replicate(self, to: int, *, even_empty: bool = False) -> None:
        log, windows = self._node.log, self._node.windows
        peer = self.peers[to]
        while even_empty or peer.next != log.last_index + 1:
            can_send = peer.can_send(windows)
            if not (can_send or (even_empty and peer.state == REPLICATE)):
                return
            previous = peer.next - 1
            previous_term = log.term(previous)
            if previous_term is None:
                self._send_snapshot(to, peer)
                return
            entries: tuple[Entry, ...] = ()
            if can_send:
                entries = log.slice(peer.next, limit_bytes=windows.append_bytes)
            if not entries and not even_empty:
                return
            self._send_append(to, previous, previous_term, entries)
            peer.sent(entries, self.rounds.last)
            even_empty = False

    def _send_append(
        self, to: int, previous: int, previous_term: int, entries: tuple[Entry, ...]
    ) -> None:
        node = self._node
        node.send(
            Append(
                node.node_id,
                to,
                node.term,
                previous,
                previous_term,
                entries,
                node.commit,
                self.rounds.last,
            )
        )

    def _send_snapshot(self, to: int, peer: Progress) -> None:
        node = self._node
        if node.snapshot is None:
            raise AssertionError(f"entry {peer.next} is compacted, and there is no snapshot")
        peer.become_snapshot(node.snapshot, node.now_ns)
        node.send(InstallSnapshot(node.node_id, to, node.term, node.snapshot, self.rounds.last))

    def _on_append_reply(self, message: AppendReply) -> None:
        log = self._node.log
        peer = self.peers[message.sender]
        if not message.accepted and peer.has_lost_entries(message.index, message.round):
            peer.mark_reverted()
            return
        self._heard_from(message)
        if message.index > log.last_index:
            return
        if message.accepted:
            has_advanced = peer.accepted(message.index, log.base_index)
            if has_advanced:
                peer.match_round = self.rounds.last
                if message.index > self._node.commit:
                    self.advance_commit()
                self._try_send_timeout_now()
        else:
            next_index = log.last_at_most(message.hint_index, message.hint_term) + 1
            if not peer.refused(message.index, next_index):
                return
        # If the peer rejected a probe, send another one even if there are no entries to include.
        self._replicate(message.sender, even_empty=peer.state == PROBE and not message.accepted)

    def advance_commit(self) -> None:
        """Commit the entries that a majority of voters have synced to disk.

        Nothing is committed until at least one of those entries is from the current term. This
        method must be called whenever this node has synced entries to its own disk.
        """
        node = self._node
        synced = [
            node.stable_index if voter == node.node_id else self.peers[voter].match
            for voter in node.history.voters
        ]
        index = majority_of(synced, node.configuration.majority)
        if index <= node.commit or node.log.term(index) != node.term:
            return
        done = node.log.slice(node.commit + 1, index)
        self._uncommitted_bytes -= sum([entry.size for entry in done])
        proposed_at = max(done[0].stamp, self._base_stamp)
        self._commit_times_ns.append(self.cluster_time(node.now_ns) - proposed_at)
        node.commit_to(index)

    # Transfer

    def transfer(self, target: int | None) -> int | None:
        """Start transferring leadership, by default to the most up-to-date voter.

        Return the target's node id, or None if a transfer is already in progress or the target
        isn't a recently active voter.
        """
        if self.transfer_target is not None:
            return None
        node = self._node
        fit = [
            (not peer.has_given_way, peer.match, voter)
            for voter, peer in self.peers.items()
            if voter in node.history.voters and peer.is_recently_active(node.now_ns, node.timing)
        ]
        if target is None and fit:
            target = max(fit)[-1]
        if target not in {voter for *_, voter in fit}:
            return None
        # The target must sync the remaining entries, which takes a while if all disks are slow.
        sync_grace_ns = min(
            2 * min(self._commit_times_ns, default=0), node.timing.sync_grace_max_ns
        )
        until_ns = node.now_ns + node.timing.transfer_ns + sync_grace_ns
        self.transfer_target = Transfer(target, until_ns, False)
        self._try_send_timeout_now()
        return target

    def give_way(self) -> None:
        """See `Raft.give_way`."""
        for voter, peer in sorted(self.peers.items()):
            if not peer.has_given_way and peer.match == self._node.log.last_index:
                self.transfer(voter)

    def _try_send_timeout_now(self) -> None:
        transfer = self.transfer_target
        if transfer is None or transfer.is_sent or transfer.target not in self.peers:
            return
        node = self._node
        if self.peers[transfer.target].match < node.log.last_index:
            return
        until_ns = node.now_ns + node.timing.transfer_ns
        self.transfer_target = transfer._replace(until_ns=until_ns, is_sent=True)
        node.send(TimeoutNow(node.node_id, transfer.target, node.term))

    # Members

    def join(self, learner: int, slot: int) -> bool:
        """Add a new node as a learner for `slot`, and return whether it was accepted.

        The node's log must be empty.
        """
        node = self._node
        if learner in node.history.voters or not 0 <= slot < node.configuration.slots:
            return False
        if learner not in self.peers:
            self.peers[learner] = Progress(node.log.last_index + 1, node.now_ns, slot)
            self._replicate(learner, even_empty=True)
        return True

    def leave(self, learner: int) -> None:
        """Remove a learner that has disconnected. Do nothing if the node is now a voter."""
        if learner not in self._node.history.voters:
            self.peers.pop(learner, None)

    def _replace_members(self) -> None:
        """Take the next step towards replacing a missing member with a learner.

        Membership changes are made one at a time. A change can start only after the previous change
        and this term's NOOP entry have been committed. Otherwise, the cluster could have two
        majorities with no node in common.
        """
        if not [peer for peer in self.peers.values() if peer.slot is not None]:
            # There are no learners.
            return
        node = self._node
        is_settled = self._noop_index and node.commit >= max(
            self._noop_index, node.history.changed_at
        )
        if not is_settled or not self.may_propose:
            return
        change = next_change(node, self.peers)
        if change is not None:
            self._append(*change)
