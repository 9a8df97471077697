"""Finds a table's tickets in the order of their tokens, which the table doesn't keep."""

from collections.abc import Iterable, Iterator
from heapq import heapify, heappop, heappush, heappushpop

from ticketing_server.table.interface import Table, TicketRecord

_SCANS_PER_LISTING = 8
"""A listing of any length takes about this many scans, and as small a part of the table at once."""
_SHARED_KEYS_PER_STEP = 512


class TicketScan:
    """The next tickets of a listing. If one scan is used for all pages, most need no scanning.

    Tokens only rise, so what a scan has found stays complete up to its highest token.
    """

    def __init__(self, prefix: bytes = b"") -> None:
        """Find only the tickets that have a key with this prefix."""
        self._prefix = prefix
        self._tokens: list[int] = []
        """A heap of the tokens in `_keys`."""
        self._keys: dict[int, bytes] = {}
        """A key for each ticket. Of a shared key, only the next ticket is in here."""
        self._highest = 0
        self._reads_ahead = False

    @property
    def is_empty(self) -> bool:
        """Whether all tickets that were found have been taken."""
        return not self._tokens

    def fill(
        self, table: Table, steps: Iterable[list[bytes]], after: int, count: int
    ) -> Iterator[None]:
        """Find at least the first `count` tickets above `after`, if there are as many, in steps.

        Most callers want only one page, so only the second and later calls find more.
        """
        if self._reads_ahead:
            count += table.held_keys // _SCANS_PER_LISTING
        self._reads_ahead = True
        # The scan could find a ticket that is newer than itself, but miss an older one.
        highest = table.next_token - 1
        negated: list[int] = []
        found: dict[int, bytes] = {}
        for step, tokens in enumerate(self._next_tokens(table, steps, after)):
            if step:
                yield None
            for key, token in tokens.items():
                if not after < token <= highest or token in found:
                    continue
                found[token] = key
                if len(negated) < count:
                    heappush(negated, -token)
                else:
                    del found[-heappushpop(negated, -token)]
                    highest = -negated[0]
        self._keys, self._tokens, self._highest = found, list(found), highest
        heapify(self._tokens)

    def take(self, table: Table) -> tuple[int, TicketRecord | None]:
        """Return the next token and its ticket, or None for a ticket that has ended."""
        token = heappop(self._tokens)
        key = self._keys.pop(token)
        tickets = table.holders(key, token - 1, 2)
        taken = tickets.pop(0) if tickets and tickets[0].token == token else None
        # If the scan saw a key twice, it may have found the following ticket too.
        following = tickets[0].token if tickets else None
        if following is not None and following <= self._highest and following not in self._keys:
            self._keys[following] = key
            heappush(self._tokens, following)
        return token, taken

    def _next_tokens(
        self, table: Table, steps: Iterable[list[bytes]], after: int
    ) -> Iterator[dict[bytes, int]]:
        """Yield, in small batches, each key's oldest token and its first token above `after`."""
        for seen in steps:
            keys = [key for key in seen if key.startswith(self._prefix)] if self._prefix else seen
            oldest = table.tokens(keys)
            begun = [key for key in table.shared(keys) if oldest[key] <= after]
            yield oldest
            for begin in range(0, len(begun), _SHARED_KEYS_PER_STEP):
                batch = begun[begin : begin + _SHARED_KEYS_PER_STEP]
                yield {key: it.token for key in batch for it in table.holders(key, after, 1)}
