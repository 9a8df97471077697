"""The candidate role, which requests votes from the other voters.

An election has two steps. First, the node becomes a pre-candidate and asks whether the others would
vote for it. Without this step, a node returning from a network partition could disrupt a healthy
cluster by starting a new term. If a majority agrees, the node becomes a candidate, begins a new
term and requests real votes.

A vote must be on disk before it is sent, and a slow disk can take longer than the election timeout.
A candidate that times out therefore keeps counting the votes for its term while it is a
pre-candidate for the next one. Voters refuse pre-votes until their votes are on disk, so the next
term can't begin before those votes are on their way.
"""

from ticketing_server.raft.messages import FROM_LEADER, Message, VoteReply, VoteRequest
from ticketing_server.raft.state import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, NodeState


class Candidate:
    """The candidate role, for one election attempt. `is_pre` selects the pre-vote phase."""

    def __init__(
        self,
        node: NodeState,
        *,
        is_pre: bool,
        is_transfer: bool = False,
        earlier: Candidate | None = None,
    ) -> None:
        """Request votes from all other voters.

        `is_transfer` is true if the leader asked for this election. `earlier` is the attempt that
        has just timed out, if any.
        """
        self.name = PRE_CANDIDATE if is_pre else CANDIDATE
        self._node = node
        self._is_pre = is_pre
        self._begun_ns = node.now_ns
        self._pre_votes: set[int] = {node.node_id}
        self._takes_pre_votes = is_pre
        self._votes: set[int] | None = None
        """The nodes that voted for this node in its current term, if it campaigns in it."""
        self._own_vote_save = node.saves.submitted + 1
        """The sequence number of the disk write that records the candidate's vote for itself.

        The vote counts only once that write has been synced.
        """
        self._term = node.term + 1
        """The term that this node is campaigning for."""
        node.leader = None
        if is_pre:
            self._votes = None if earlier is None else earlier._votes
        else:
            self._votes = set()
            node.term = self._term
            node.vote = node.node_id
        node.timer.retry(node.now_ns)
        self._ask(is_transfer=is_transfer)

    def _ask(self, *, is_transfer: bool) -> None:
        node, log = self._node, self._node.log
        # Sync the log before requesting votes, because peers vote based on which entries this node
        # has. Otherwise, the node could win votes on the strength of entries that it has since lost
        # in a crash. Pre-votes aren't binding, so they can be requested immediately.
        send = node.send if self._is_pre else node.send_after_sync
        for voter in sorted(node.history.voters - {node.node_id}):
            send(
                VoteRequest(
                    node.node_id,
                    voter,
                    self._term,
                    self._is_pre,
                    log.last_index,
                    log.last_term,
                    is_transfer,
                )
            )

    def step(self, message: Message) -> str | None:
        """Handle a vote or a message from the current term. Return the new role, if any."""
        if isinstance(message, FROM_LEADER):
            return FOLLOWER
        node = self._node
        if not isinstance(message, VoteReply) or not message.granted:
            return None
        if message.sender not in node.history.voters:
            return None
        if not message.pre:
            return self._count(message.sender) if message.campaign == node.term else None
        if not self._takes_pre_votes or message.campaign != self._term:
            return None
        self._pre_votes.add(message.sender)
        return CANDIDATE if len(self._pre_votes) >= node.configuration.majority else None

    def withdraw_for(self, rival: int) -> None:
        """Withdraw from the pre-vote if it would split the vote with a node that got this one's."""
        node = self._node
        if self._is_pre and rival < node.node_id and node.timer.withdraw(node.now_ns, node.term):
            self._takes_pre_votes = False

    def tick(self) -> str | None:
        """Retry if the election timed out without a majority. Return the new role, if any."""
        node = self._node
        if node.is_alone or not node.poll_election_timer():
            return None
        node.timer.attempts += 1
        return PRE_CANDIDATE

    def synced(self, number: int) -> str | None:
        """Count the candidate's own vote once it is on disk. Return the new role, if any."""
        node = self._node
        if self._is_pre or number < self._own_vote_save:
            return None
        # A voter's disk is probably as slow as this one, and may have another write to finish.
        took_ns = node.now_ns - self._begun_ns
        node.timer.postpone(node.now_ns, min(2 * took_ns, node.timing.sync_grace_max_ns))
        return self._count(node.node_id)

    def _count(self, voter: int) -> str | None:
        if self._votes is None:
            return None
        self._votes.add(voter)
        return LEADER if len(self._votes) >= self._node.configuration.majority else None
