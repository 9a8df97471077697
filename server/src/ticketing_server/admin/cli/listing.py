"""Fetches lists of tickets or waiters page by page, and prints them as they come."""

from __future__ import annotations

import json
import sys
from argparse import Namespace
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from textwrap import indent
from typing import Generic, TypeVar

from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli import output, tables
from ticketing_server.admin.cli.errors import AdminError

PAGE_MAX = 5_000
PREFIX_HINT = "nothing was found; if the client has a key prefix, put it before the key\n"
_Item = TypeVar("_Item")


@dataclass
class Page(Generic[_Item]):
    """Some tickets or waiters, and the state of the node that they come from."""

    state: pb.AppliedState
    items: list[_Item]
    after: int | None
    """Where the next page begins, if there may be one."""


def collect(
    page: Callable[[int, int], Page[_Item]], after: int = 0, wanted: int = sys.maxsize
) -> Page[_Item]:
    """Fetch pages until there are enough items or no more pages.

    The state is that of the first page.
    """
    whole = page(after, min(wanted, PAGE_MAX))
    while whole.after is not None and len(whole.items) < wanted:
        more = page(whole.after, min(wanted - len(whole.items), PAGE_MAX))
        whole.items += more.items
        whole.after = more.after
    return whole


def print_list(
    options: Namespace,
    page: Callable[[int, int], Page[_Item]],
    plural: str,
    table: Callable[[Sequence[_Item], bool], str],
    fields: Callable[[_Item], object],
) -> str:
    """Print a list in parts of `PAGE_MAX` items, and return its end.

    Without that end, neither a long table nor JSON looks complete.
    """
    wanted = sys.maxsize if options.all else options.limit
    part = collect(page, options.after, min(wanted, PAGE_MAX))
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
        try:
            part = collect(page, part.after, min(wanted - count, PAGE_MAX))
        except AdminError as error:
            text = f"the list is incomplete, and goes on with --after {part.after}: {error}"
            raise AdminError(text, error.exit_code) from None
    if options.json:
        after = json.dumps(None if part.after is None else str(part.after))
        space = "\n  " if count else ""
        return f'{space}],\n  "next_after": {after}\n}}\n'
    if part.after is not None:
        return f"there are more; add --after {part.after} or --all\n"
    if options.key and not (count or options.after or options.stuck):
        return PREFIX_HINT
    return f"end of the list of {count} {plural}\n" if is_long else ""


def _json_part(
    part: Page[_Item], is_first: bool, plural: str, fields: Callable[[_Item], object]
) -> str:
    def nested(value: object, depth: int) -> str:
        return indent(tables.as_json(value), "  " * depth).strip()

    items = "".join(f",\n    {nested(fields(item), 2)}" for item in part.items)
    if not is_first:
        return items
    state = nested(tables.state_json(part.state), 1)
    return f'{{\n  "state": {state},\n  "{plural}": [{items.removeprefix(",")}'
