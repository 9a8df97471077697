"""The clients of a soak with faults: paced workers, and a queue that stands during each fault."""

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial

import ticketing
from ticketing.events import Connected, Event
from ticketing_conformance.cluster.load import now_ns

from bench.soak.faults.checks import READER, SEMAPHORE, Grant, Place, Record

CLIENTS = 6
READER_LIMIT = 0xFFFF
#: Longer than any round, so that a ticket with this lease never has a reason to end by itself.
LONG_S = 3600.0
POLL_S = 0.05


@dataclass(frozen=True)
class Kind:
    """A kind of request, and how many workers make it."""

    name: str
    workers: int
    keys: Sequence[str]
    """The keys from which each request draws."""
    hold_s: float
    """The longest time for which a worker holds its ticket."""
    size: int = 1
    limit: int = 1
    lease_s: float = LONG_S
    expires: bool = False
    """Whether the holder lets the lease end, instead of renewing and releasing the ticket."""


LOCK = Kind("lock", 6, "abcdef", 0.03)
SHORT = (
    LOCK,
    Kind("set", 4, "abcdef", 0.03, size=2),
    Kind(READER, 6, "ab", 0.15, limit=READER_LIMIT),
    # One key in four is also used by the other kinds, so that different limits meet.
    Kind(SEMAPHORE, 8, "bsss", 0.5, limit=3),
)
KINDS = (
    *SHORT,
    Kind("renewed lease", 2, "r", 2.0, lease_s=3.0),
    Kind("expired lease", 2, "x", 0.0, lease_s=1.0, expires=True),
)


class Clients:
    """Several clients of one cluster. They write all that they see into a record."""

    def __init__(self, record: Record, rate: float, draw: random.Random) -> None:
        """`rate` is the most grants per second that the workers ask for, on average."""
        self.may_ask = asyncio.Event()
        """Workers make new requests only while this is set."""
        self._record = record
        self._rest_s_max = 2 * sum(kind.workers for kind in KINDS) / rate
        self._draw = draw
        self._clients: list[ticketing.Client] = []
        self._connections: Counter[int] = Counter()
        self._is_ending = False

    @asynccontextmanager
    async def working(self, url: str, secret: str, patience_s: float) -> AsyncIterator[None]:
        """Run the workers during a block. At its end, each must get and release its last ticket."""
        async with AsyncExitStack() as stack:
            for number in range(CLIENTS):
                client = ticketing.connect(
                    url,
                    secret=secret,
                    connect_for=patience_s,
                    reply_timeout=patience_s,
                    on_event=partial(self._on_event, number),
                )
                self._clients.append(await stack.enter_async_context(client))
            kinds = [kind for kind in KINDS for _ in range(kind.workers)]
            async with asyncio.timeout(None) as limit, asyncio.TaskGroup() as tasks:
                for number, kind in enumerate(kinds):
                    tasks.create_task(self._work(number % CLIENTS, kind))
                self.may_ask.set()
                yield
                self._is_ending = True
                self.may_ask.set()
                limit.reschedule(asyncio.get_running_loop().time() + patience_s)

    @asynccontextmanager
    async def queue(self) -> AsyncIterator[None]:
        """Keep one waiter of each client behind a holder during a block, and then let them pass.

        A client that lost its place would join again when it reconnects. The clients join in a
        random order, so that the order of their return is unlikely to hide the loss.
        """
        key = f"queue {len(self._record.queues) + 1}"
        order = self._draw.sample(range(CLIENTS), CLIENTS)
        attached: dict[int, int] = {}

        async def wait_in_line(number: int, kind: Kind) -> Place:
            keys = [key, f"{key}, second key"][: kind.size]
            async with self._holding(number, kind, keys) as ticket:
                was_away = number in attached and attached[number] != self._connections[number]
                return Place(_name(number), ticket.token, was_away)

        async with asyncio.TaskGroup() as tasks:
            waiters = []
            async with self._holding(order[-1], replace(LOCK, name="held during a fault"), [key]):
                for count, number in enumerate(order, 1):
                    waiters.append(
                        tasks.create_task(wait_in_line(number, self._draw.choice(SHORT)))
                    )
                    while (await self._clients[number].inspect(key)).waiter_count < count:
                        await asyncio.sleep(POLL_S)
                yield
                for number in order:
                    # The reply shows that the leader has handled the client's resent request.
                    await self._clients[number].inspect(key)
                    attached[number] = self._connections[number]
        self._record.queues.append([waiter.result() for waiter in waiters])

    async def all_are_served(self) -> None:
        """Wait until the leader has answered each client."""
        await asyncio.gather(*(client.inspect("a") for client in self._clients))

    def _on_event(self, number: int, event: Event) -> None:
        self._connections[number] += isinstance(event, Connected)

    async def _work(self, number: int, kind: Kind) -> None:
        while not self._is_ending:
            await asyncio.sleep(self._draw.uniform(0, self._rest_s_max))
            await self.may_ask.wait()
            keys = self._draw.sample(kind.keys, kind.size)
            try:
                async with self._holding(number, kind, keys):
                    await asyncio.sleep(self._draw.uniform(0, kind.hold_s))
            except ticketing.LostError:
                # A short lease can end before its grant arrives.
                if kind.lease_s == LONG_S:
                    raise

    @asynccontextmanager
    async def _holding(
        self, number: int, kind: Kind, keys: Sequence[str]
    ) -> AsyncIterator[ticketing.Ticket]:
        """Hold a ticket during a block, and record for how long the client relied on it."""
        asked_ns = now_ns()
        ticket = await _acquire(self._clients[number], kind, keys)
        began_ns, expires_at = now_ns(), ticket.expires_at
        yield ticket
        if kind.expires:
            await ticket.wait_lost()
        until_ns = round(max(expires_at, ticket.expires_at) * 1e9)
        ended_ns = min(now_ns(), until_ns)
        with suppress(ticketing.LostError):
            await ticket.release()
        reason = ticket.lost_reason if now_ns() < until_ns else None
        if ended_ns > began_ns:
            span = (began_ns, ended_ns, reason.value if reason else "", not ticket.is_lost)
            self._record.grants.append(
                Grant(
                    *(_name(number), tuple(keys), ticket.token, *span, kind.limit),
                    kind=kind.name,
                    asked_ns=asked_ns,
                )
            )


def _name(number: int) -> str:
    return f"client {number}"


async def _acquire(client: ticketing.Client, kind: Kind, keys: Sequence[str]) -> ticketing.Ticket:
    lease, renews = kind.lease_s, not kind.expires
    if len(keys) > 1:
        return await client.acquire_set(keys, lease=lease, auto_extend=renews)
    if kind.limit == READER_LIMIT:
        return await client.acquire(keys[0], lease=lease, auto_extend=renews, shared=True)
    return await client.acquire(keys[0], lease=lease, auto_extend=renews, limit=kind.limit)
