"""Decides which version of the lock table's rules a term uses.

The version rises when a term begins whose leader sees that every member supports the higher one.
It never falls, because every later leader has that term's NOOP in its log or in its snapshot.
"""

from ticketing_server.cluster.entries import decode_noop
from ticketing_server.cluster.membership import Membership
from ticketing_server.cluster.replica import Replica
from ticketing_server.dispatcher.base import SECOND
from ticketing_server.raft.configuration import founding_version
from ticketing_server.raft.core import Raft
from ticketing_server.raft.messages import FOUND, NOOP

SETTLE_NS = SECOND
"""How long the leader must see every member upgraded before it transfers its leadership.

The next leader needs this time to connect to the node that was upgraded last.
"""
RETRY_NS = 10 * SECOND
"""The pause after a transfer that has failed, because each attempt delays the clients."""


class Versions:
    """Tracks the table version of one node's log."""

    def __init__(self, raft: Raft, members: Membership) -> None:
        """Start without having looked at the log."""
        self._raft = raft
        self._members = members
        self._known = (-1, 0)
        """The log's last term when it was last looked at, and the version that it had then."""
        self._transfer_at_ns: int | None = None

    def of_log(self, replica: Replica) -> int:
        """Return the highest version in the snapshot and the log, whether committed or not."""
        log = self._raft.log
        # Only the first entry of a term has a version, so two logs that end in one term agree.
        if self._known[0] != log.last_term:
            found = [replica.table.version]
            for entry in log.slice(replica.index + 1):
                if entry.kind == NOOP:
                    found.append(decode_noop(entry.payload, entry.term).table_version)
                elif entry.kind == FOUND:
                    found.append(founding_version(entry.payload))
            self._known = (log.last_term, max(found))
        return self._known[1]

    def old_peers(self, replica: Replica) -> list[int]:
        """Return the connected peers that can't read this node's log."""
        version = self.of_log(replica)
        return [node for node, hello in self._members.hellos.items() if hello.versions[1] < version]

    def for_new_term(self, replica: Replica) -> int:
        """Return the version for the term that this node has just won."""
        self._transfer_at_ns = None
        return max(self.of_log(replica), self._members.table_version())

    def raise_if_possible(self, term_version: int, now_ns: int) -> None:
        """Transfer leadership if a new term would have a higher version than the current one."""
        if self._members.table_version() <= term_version:
            self._transfer_at_ns = None
        elif self._transfer_at_ns is None:
            self._transfer_at_ns = now_ns + SETTLE_NS
        elif now_ns >= self._transfer_at_ns and self._raft.transfer(now_ns) is not None:
            self._transfer_at_ns = now_ns + RETRY_NS
