"""Finds a key's tickets, and keeps track of shared ones: those of semaphores and readers.

A held key has either one exclusive `Ticket`, or a `Holders` object with any number of shared
tickets. The methods here hide that difference from the other layers.
"""

from collections.abc import Iterator

from ticketing_server.table.python.holders import Holders, Ticket
from ticketing_server.table.python.state import TableState


class SharingTable(TableState):
    """A lock table whose keys may have several holders."""

    def ticket_of(self, key: bytes) -> Ticket | None:
        """Return the oldest ticket that holds a key, or None."""
        holder = self.held.get(key)
        return holder.oldest() if type(holder) is Holders else holder

    def holders_of(self, key: bytes, after: bytes = b"") -> tuple[int, Iterator[Ticket]]:
        """Return how many tickets hold a key, and those with a token above `after`, in order."""
        holder = self.held.get(key)
        if holder is None:
            return 0, iter(())
        if type(holder) is Holders:
            return holder.count, holder.after(after)
        return 1, iter([holder] if holder.token > after else [])

    def smallest_limit(self, key: bytes) -> int | None:
        """Return the smallest limit among a key's tickets, or None if the key isn't held."""
        holder = self.held.get(key)
        return None if holder is None else holder.limit

    def _ticket_with_token(self, key: bytes, token: bytes) -> Ticket | None:
        """Return the ticket with this token if it holds the key, otherwise None."""
        holder = self.held.get(key)
        if type(holder) is Holders:
            return holder.find(token)
        return holder if holder is not None and holder.token == token else None

    def _ticket_of_request(self, key: bytes, client: bytes, request_id: bytes) -> Ticket | None:
        """Return the ticket of this acquire request if it holds the key, otherwise None."""
        holder = self.held.get(key)
        if type(holder) is Holders:
            return self._owners.find(client, request_id, key)
        if holder is not None and holder.request_id == request_id and holder.owner == client:
            return holder
        return None

    def _has_room(self, key: bytes, limit: int) -> bool:
        """Whether a key's holders and one more with this limit would tolerate each other."""
        holder = self.held.get(key)
        return holder is None or (type(holder) is Holders and holder.admit(limit))

    # Shared tickets

    def _sharers(self, key: bytes) -> Holders:
        """Return the tickets of a key that is known to be shared."""
        holders = self.held[key]
        assert type(holders) is Holders
        return holders

    def _add_shared(self, ticket: Ticket) -> None:
        if ticket.key not in self.held:
            self.held[ticket.key] = Holders(ticket.token)
            self.shared_keys += 1
        self._sharers(ticket.key).add(ticket)
        self._owners.put(ticket)
        self.shared_tickets += 1

    def _replace_shared(self, ticket: Ticket) -> None:
        self._sharers(ticket.key).replace(ticket)
        self._owners.put(ticket)

    def _remove_shared(self, ticket: Ticket) -> None:
        holders = self._sharers(ticket.key)
        holders.remove(ticket)
        self._owners.remove(ticket)
        self.shared_tickets -= 1
        if not holders.count:
            del self.held[ticket.key]
            self.shared_keys -= 1
            self.pending.pop(ticket.key, None)
