"""The committed entries that a node has yet to apply."""

from collections import deque
from collections.abc import Iterable

from ticketing_server.raft.messages import AppendReply, Entry, Message

BYTES_MAX = 4 * 1024 * 1024
"""A follower acknowledges nothing while its backlog is larger.

The leader's window then fills up, so the backlog exceeds this size by no more than that window and
the entries that weren't committed yet.
"""


class Backlog:
    """A queue of entries, which slows the leader down if it grows too long."""

    def __init__(self, stored_index: int) -> None:
        """The entries up to `stored_index` were read from disk, and don't count towards the limit.

        Otherwise, a node that replays its log after a restart would be of no use to the leader.
        """
        self.entries: deque[Entry] = deque()
        self._stored_index = stored_index
        self._bytes = 0

    def add(self, entries: Iterable[Entry]) -> None:
        """Append newly committed entries."""
        for entry in entries:
            self.entries.append(entry)
            if entry.index > self._stored_index:
                self._bytes += entry.size

    def take(self) -> Entry:
        """Remove and return the oldest entry."""
        entry = self.entries.popleft()
        if entry.index > self._stored_index:
            self._bytes -= entry.size
        return entry

    def sendable(self, messages: list[Message], *, is_throttled: bool = False) -> list[Message]:
        """Return the messages, less the acknowledgements if throttled or too far behind.

        The leader asks again after each heartbeat.
        """
        if self._bytes <= BYTES_MAX and not is_throttled:
            return messages
        return [
            message
            for message in messages
            if not (isinstance(message, AppendReply) and message.accepted)
        ]
