"""Collects the replies of applied entries, and finds the clients that need a sign of life."""

from collections.abc import Iterable

from ticketing_server.dispatcher.connections import Connection
from ticketing_server.table.interface import Replies


class PendingReplies:
    """The replies that leave at the end of the turn."""

    def __init__(self) -> None:
        self.applied: Replies = []
        self._unanswered: set[int] = set()
        """The connections that were not being read at the last check, and got no reply since."""
        self.check_at_ns = 0
        """When `still_unanswered` is due."""

    def take(self) -> Replies:
        """Return the replies of this turn's entries, joined for each connection."""
        replies, self.applied = self.applied, []
        if self._unanswered:
            self._unanswered.difference_update(dict(replies))
        if len(dict(replies)) == len(replies):
            return replies
        parts: dict[int, list[bytes]] = {}
        for number, data in replies:
            parts.setdefault(number, []).append(data)
        return [(number, b"".join(datas)) for number, datas in parts.items()]

    def still_unanswered(self, unread: Iterable[Connection]) -> list[Connection]:
        """Return those that were also unread at the last check, and have got no reply since."""
        by_number = {connection.number: connection for connection in unread}
        before, self._unanswered = self._unanswered, set(by_number)
        return [connection for number, connection in by_number.items() if number in before]
