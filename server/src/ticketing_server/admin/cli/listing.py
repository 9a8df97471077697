"""Fetches lists of tickets or waiters page by page, and prints them as they come."""

import json
import sys
from argparse import Namespace
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from textwrap import indent

from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli import output, tables
from ticketing_server.admin.cli.errors import REFUSED, AdminError

PAGE_MAX = 5_000
PREFIX_HINT = "nothing was found; if the client has a key prefix, put it before the key\n"
_RESTARTED = (
    "the list is incomplete, because the server has restarted or another one has answered; run the"
    " command again"
)


@dataclass
class Page[T: pb.Ticket | pb.Waiter]:
    """Some tickets or waiters, and the state of the node that they come from."""

    state: pb.AppliedState
    items: list[T]
    after: int | None
    """Where the next page begins, if there may be one."""
    newest: int | None
    """The highest token or join number so far, if the server reports it."""
    run_id: int
    """Changes when the server restarts."""


def page_of[T: pb.Ticket | pb.Waiter](
    answer: pb.ListTicketsResponse | pb.ListWaitersResponse, items: list[T]
) -> Page[T]:
    """Return a page with the chosen `items` of an answer."""
    after = answer.next_after if answer.HasField("next_after") else None
    newest = answer.newest if answer.HasField("newest") else None
    return Page(answer.state, items, after, newest, answer.run_id)


class Listing[T: pb.Ticket | pb.Waiter]:
    """The items that existed when the first page was made, all from one run of one server."""

    def __init__(self, page: Callable[[int, int], Page[T]]) -> None:
        """`page` fetches a page, given its `after` and its limit."""
        self._page = page
        self._run_id: int | None = None
        self._newest: int | None = None

    def collect(self, after: int = 0, wanted: int = sys.maxsize) -> Page[T]:
        """Fetch pages until there are enough items or no more pages.

        The state is that of the first of these pages.
        """
        resume = None if self._run_id is None else after
        whole = self._fetch(after, wanted, resume)
        while whole.after is not None and len(whole.items) < wanted:
            more = self._fetch(whole.after, wanted - len(whole.items), resume)
            whole.items += more.items
            whole.after = more.after
        return whole

    def _fetch(self, after: int, wanted: int, resume: int | None) -> Page[T]:
        """`resume` is where the part that the caller already has ends, if it has one."""
        try:
            page = self._page(after, min(wanted, PAGE_MAX))
        except AdminError as error:
            if resume is None:
                raise
            text = f"the list is incomplete, and goes on with --after {resume}: {error}"
            raise AdminError(text, error.exit_code) from None
        if self._run_id is None:
            self._run_id, self._newest = page.run_id, page.newest
        if page.run_id != self._run_id:
            raise AdminError(_RESTARTED, REFUSED)
        if self._newest is not None:
            page.items = [item for item in page.items if _number(item) <= self._newest]
            if page.after is not None and page.after >= self._newest:
                page.after = None
        return page


def _number(item: pb.Ticket | pb.Waiter) -> int:
    return item.token if isinstance(item, pb.Ticket) else item.joined


def print_list[T: pb.Ticket | pb.Waiter](
    options: Namespace,
    page: Callable[[int, int], Page[T]],
    plural: str,
    table: Callable[[Sequence[T], bool], str],
    fields: Callable[[T], object],
) -> str:
    """Print a list in parts of `PAGE_MAX` items, and return its end.

    Without that end, neither a long table nor JSON looks complete.
    """
    wanted = sys.maxsize if options.all else options.limit
    listing = Listing(page)
    part = listing.collect(options.after, min(wanted, PAGE_MAX))
    is_long = wanted > PAGE_MAX and part.after is not None
    count = 0
    while True:
        if options.json:
            output.write(_json_part(part, count == 0, plural, fields))
        else:
            # Any later part may need the column of limits.
            rows = table(part.items, is_long)
            output.write(rows.partition("\n")[2] if count else tables.state_line(part.state) + rows)
        count += len(part.items)
        if part.after is None or count >= wanted:
            break
        part = listing.collect(part.after, min(wanted - count, PAGE_MAX))
    if options.json:
        after = json.dumps(None if part.after is None else str(part.after))
        space = "\n  " if count else ""
        return f'{space}],\n  "next_after": {after}\n}}\n'
    if part.after is not None:
        return f"there are more; add --after {part.after} or --all\n"
    if options.key and not (count or options.after or options.stuck):
        return PREFIX_HINT
    return f"end of the list of {count} {plural}\n" if is_long else ""


def _json_part[T: pb.Ticket | pb.Waiter](
    part: Page[T], is_first: bool, plural: str, fields: Callable[[T], object]
) -> str:
    def nested(value: object, depth: int) -> str:
        return indent(tables.as_json(value), "  " * depth).strip()

    items = "".join(f",\n    {nested(fields(item), 2)}" for item in part.items)
    if not is_first:
        return items
    state = nested(tables.state_json(part.state), 1)
    return f'{{\n  "state": {state},\n  "{plural}": [{items.removeprefix(",")}'
