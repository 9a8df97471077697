"""Answers the console's queries with JSON.

Queries run incrementally, so that they don't block clients.
"""

import asyncio
import json
import time
from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from ticketing_server.dispatcher.interface import (
    Counters,
    Dispatcher,
    KeyPage,
    KeyRow,
    Ranked,
    TicketInfo,
    WaiterInfo,
)
from ticketing_server.driver.logger import escape, unescape
from ticketing_server.driver.walker import Walker
from ticketing_server.protocol.constants_gen import KEY_BYTES_MAX
from ticketing_server.table.patterns import KeyPatterns
from ticketing_server.web.costly import CHEAP_S, FRESH_FOR_COSTS
from ticketing_server.web.health import health
from ticketing_server.web.history import History, quantile
from ticketing_server.web.metrics import ServerState
from ticketing_server.web.site import Request, Response, refused
from ticketing_server.web.status import (
    contended_fields,
    limit_fields,
    summary_fields,
    ticket_fields,
    waiter_fields,
)

KEYS_PER_PAGE = 50
WAITERS_PER_PAGE = 100
HOLDERS_PER_PAGE = 20
STUCK_SHOWN = 8
_PAGES_MAX = 32
"""The maximum number of cached pages of keys."""


class _CachedPage(NamedTuple):
    """A page of keys. The times are on the monotonic clock."""

    expires_s: float
    created_s: float
    fields: dict[str, Any]


class Queries:
    """The console's data endpoints; see `site.Part`."""

    names = ("overview", "keys", "key")

    def __init__(
        self,
        dispatcher: Dispatcher,
        counters: Callable[[], Counters],
        state: ServerState,
        history: History,
        walker: Walker,
        turn: Callable[[], Any],
        actions_off: str,
        clock_s: Callable[[], float] = time.monotonic,
    ) -> None:
        """Set up the console's data endpoints.

        `turn` is an async callback that brings the dispatcher's clock and tickets up to date.
        `actions_off` is a message that explains how to enable the console's actions, or "" if they
        are already enabled.
        """
        self._dispatcher = dispatcher
        self._counters = counters
        self._state = state
        self._long_held = KeyPatterns(state.limits.long_held_keys)
        self._history = history
        self._walker = walker
        self._turn = turn
        self._actions_off = actions_off
        self._clock_s = clock_s
        self._started_s = clock_s()
        self._pages: OrderedDict[str, _CachedPage] = OrderedDict()
        self._making = asyncio.Lock()
        self._first: asyncio.Task[dict[str, Any]] | None = None
        """The most recent query for the first page of the unfiltered key list."""

    async def answer(self, name: str, request: Request) -> Response:
        """Return the data for the named console view."""
        query = request.query
        await self._turn()
        try:
            if name == "overview":
                found = self._overview()
            elif name == "keys":
                text, client = (query.get(field, "").strip() for field in ("text", "client"))
                found = await self._page(text, client, query.get("after", ""))
            else:
                after, holders_after = (_cursor(query, name) for name in ("after", "holders_after"))
                found = await self._key(query.get("key", ""), after, holders_after)
        except ValueError as error:
            return refused(400, str(error))
        return Response(200, json.dumps(found).encode() + b"\n", "application/json")

    def _overview(self) -> dict[str, Any]:
        first = self._dispatcher.oldest_waiter()
        counters = self._counters()
        level, text = health(self._state, counters.stuck_tickets, counters.oldest_waiter_age_ns)
        driver = self._state.driver
        syncs = (
            None
            if driver is None
            else quantile(driver.fsyncs.bounds_ns, driver.fsyncs.counts, 0.99)
        )
        return {
            **summary_fields(counters, self._state),
            "uptime_s": round(self._clock_s() - self._started_s, 3),
            "health": {"level": level, "text": text},
            "knows_clients": self._state.knows_clients,
            "actions_off": self._actions_off,
            "oldest_waiter": None if first is None else waiter_fields(first),
            "stuck": [self._row(row) for row in self._dispatcher.stuck_rows(STUCK_SHOWN)],
            "contended_keys": contended_fields(self._dispatcher),
            "sync_p99_s": syncs,
            "history": self._history.fields(),
        }

    async def _page(self, text: str, client: str, after: str) -> dict[str, Any]:
        if text or client or after:
            return await self._keys(text, client, after)
        # The overview shows the first page of the unfiltered key list. With a very large table, the
        # console's request may time out before the query finishes. Let the query keep running, so
        # that its result can be used for the console's next request.
        if self._first is None or self._first.done():
            self._first = asyncio.get_running_loop().create_task(self._keys("", "", ""))
        return await asyncio.shield(self._first)

    async def _keys(self, text: str, client: str, after: str) -> dict[str, Any]:
        """Return a page of keys. Expensive pages are cached for a while, as in `Costly`."""
        wanted = json.dumps([text, client, after])
        cached = self._cached_page(wanted)
        if cached is None:
            async with self._making:
                # Another request may have built the same page in the meantime.
                cached = self._cached_page(wanted)
                if cached is None:
                    cached = await self._make_keys(wanted, unescape(text), client, _rank(after))
        return {**cached.fields, "age_s": round(self._clock_s() - cached.created_s, 3)}

    def _cached_page(self, wanted: str) -> _CachedPage | None:
        cached = self._pages.get(wanted)
        return None if cached is None or self._clock_s() >= cached.expires_s else cached

    async def _make_keys(
        self, wanted: str, text: bytes, client: str, after: Ranked | None
    ) -> _CachedPage:
        costs_s: list[float] = []
        walk = _timed(self._dispatcher.find_keys(text, after, KEYS_PER_PAGE, client), costs_s)
        page = await self._walker.finish(walk)
        cost_s = sum(costs_s)
        now_s = self._clock_s()
        fresh_s = cost_s * FRESH_FOR_COSTS if cost_s > CHEAP_S else 0.0
        cached = _CachedPage(now_s + fresh_s, now_s, self._key_page(page, text))
        self._pages[wanted] = cached
        self._pages.move_to_end(wanted)
        if len(self._pages) > _PAGES_MAX:
            self._pages.popitem(last=False)
        return cached

    def _key_page(self, page: KeyPage, text: bytes) -> dict[str, Any]:
        after = page.after
        return {
            "keys": [self._row(row) for row in page.rows],
            "exact": any(row.key == text for row in page.rows),
            "matching": page.matching,
            "passed": page.passed,
            "after": None if after is None else f"{-after[0]}:{after[1].hex()}",
        }

    async def _key(self, text: str, after: int, holders_after: int) -> dict[str, Any]:
        key = unescape(text)
        if not 1 <= len(key) <= KEY_BYTES_MAX:
            raise ValueError(f"a key has 1 to {KEY_BYTES_MAX} bytes (got {len(key)})")
        walk = self._dispatcher.walk("waiters", after, WAITERS_PER_PAGE, key)
        page = await self._walker.finish(walk)
        walk = self._dispatcher.walk("tickets", holders_after, HOLDERS_PER_PAGE, key)
        held = await self._walker.finish(walk)
        row = self._dispatcher.key_row(key) or KeyRow(key, None, 0, 0, None)
        queue = [waiter_fields(info) for info in page.infos if isinstance(info, WaiterInfo)]
        tickets = [info for info in held.infos if isinstance(info, TicketInfo)]
        return {
            **self._row(row),
            "queue": queue,
            "after": page.after,
            "holders": [ticket_fields(ticket, self._state) for ticket in tickets],
            "holders_after": None if held.after is None else str(held.after),
        }

    def _row(self, row: KeyRow) -> dict[str, Any]:
        return {
            "key": escape(row.key),
            "long_held": row.key in self._long_held,
            "ticket": None if row.ticket is None else ticket_fields(row.ticket, self._state),
            "holder_count": row.holders,
            **limit_fields(row.limit),
            "waiters": row.attached + row.detached,
            "waiters_detached": row.detached,
            "waited_s": None if row.waited_ns is None else round(row.waited_ns / 1e9, 3),
        }


def _timed[T](walk: Iterator[T], costs_s: list[float]) -> Iterator[T]:
    """Yield each step of a query, recording its CPU time in `costs_s`.

    Time spent on other work between steps isn't included.
    """
    begun_s = time.thread_time()
    for step in walk:
        costs_s.append(time.thread_time() - begun_s)
        yield step
        begun_s = time.thread_time()


def _cursor(query: Mapping[str, str], name: str) -> int:
    """Parse the token or join number after which a page begins. Raise ValueError if invalid."""
    return min(max(int(query.get(name, "0")), 0), (1 << 64) - 1)


def _rank(after: str) -> Ranked | None:
    """Parse a page's `after` cursor. Raise ValueError if it is invalid."""
    if not after:
        return None
    waiters, _, key = after.partition(":")
    return -int(waiters), bytes.fromhex(key)
