"""Bounds the memory that the limits on connections, waiters and held keys leave unbounded."""

from collections.abc import Callable, Collection
from dataclasses import replace
from operator import itemgetter
from typing import Protocol

from ticketing_server.cluster.serving import Serving
from ticketing_server.dispatcher.memory import MemoryDispatcher
from ticketing_server.driver.clients.client_socket import ClientSocket, SocketOwner
from ticketing_server.protocol.constants_gen import SET_KEYS_MAX
from ticketing_server.settings.table import MemoryPlan
from ticketing_server.table.reports import Event

_BUFFERED_PER_INPUT = 512
"""The reply to `inspect` may be 110 times as long as the request, and is copied on its way out."""
_TURN_INPUT_MIN = 16_384
_TURN_INPUT_MAX = 65_536
_TURN_INPUT_OF_NODES = 32_768
"""Twice what a log entry takes. More would only make a holder's renewal wait in the queue."""
_KEYS_CHECK_INTERVAL_NS = 50_000_000


class Buffers(Protocol):
    """A client's connection, or a relay."""

    def buffered_bytes(self) -> int: ...
    def shed(self) -> None: ...


class MemoryGuard:
    """Caps the total of all connections' buffers, by closing the connections that use the most.

    Adding up the buffers takes a system call for each connection. The guard therefore assumes that
    all bytes since its last count are still buffered, and counts only if that would exceed the cap.
    """

    def __init__(
        self, server: SocketOwner, plan: MemoryPlan, on_event: Callable[[Event], None] | None
    ) -> None:
        self._server = server
        self._plan = plan
        self._on_event = on_event
        self._turn_input = min(
            max(plan.buffered_bytes // _BUFFERED_PER_INPUT, _TURN_INPUT_MIN),
            _TURN_INPUT_OF_NODES if plan.log_bytes else _TURN_INPUT_MAX,
        )
        self._count_at = plan.buffered_bytes
        """The value of `Dispatcher.sent_bytes` above which the buffers must be counted again."""
        self.relays: Callable[[], Collection[Buffers]] = tuple
        self._check_keys_at_ns = 0
        self._has_lowered_waiters = False
        server.feeds_until = self._turn_input

    def end_turn(self, now_ns: int) -> None:
        """Check the buffers after a turn's output was written, and allow the next turn's input."""
        dispatcher = self._server.dispatcher
        self._server.feeds_until = dispatcher.received_bytes + self._turn_input
        if dispatcher.sent_bytes > self._count_at:
            self._count()
        if now_ns >= self._check_keys_at_ns:
            self._check_keys_at_ns = now_ns + _KEYS_CHECK_INTERVAL_NS
            if isinstance(dispatcher, MemoryDispatcher):
                self._charge_extra_keys(dispatcher, now_ns)
            elif isinstance(dispatcher, Serving):
                dispatcher.check_held_keys()

    def add(self, size: int) -> None:
        """Record that `size` bytes other than replies were buffered. This may close connections."""
        self._count_at -= size
        if self._server.dispatcher.sent_bytes > self._count_at:
            self._count()

    def add_closing(self) -> None:
        """Record a connection that is closing, and that no limit on connections counts any more."""
        self._count_at -= self._plan.connection_bytes

    def _count(self) -> None:
        server = self._server
        cap = self._plan.buffered_bytes
        # A lost connection stays in `busy` until its input has been handled.
        clients = {*server.sockets.values(), *server.busy}
        sizes = [(relay.buffered_bytes(), relay) for relay in self.relays()]
        sizes += [(self._size_of(client), client) for client in clients if not client.is_shed]
        total = sum(size for size, _ in sizes)
        # Leaving a quarter free keeps the counts rare, even while the buffers stay almost full.
        keep = cap * 3 // 4
        if total > keep:
            if self._on_event is not None:
                self._on_event(Event("limit_reached", {"resource": "buffered_bytes", "limit": cap}))
            sizes.sort(key=itemgetter(0))
            while total > keep:
                size, client = sizes.pop()
                client.shed()
                total -= size
        self._count_at = server.dispatcher.sent_bytes + cap - total

    def _size_of(self, client: ClientSocket) -> int:
        closing_bytes = self._plan.connection_bytes if client.lingering else 0
        return client.buffered_bytes() + closing_bytes

    def _charge_extra_keys(self, dispatcher: MemoryDispatcher, now_ns: int) -> None:
        """Let held keys above their limit take the place of waiters.

        A waiter for several keys is granted even at the limit, and then makes room for the next.
        Nodes can't do this, because their limits change only with a new term.
        """
        limits = self._server.limits
        extra = dispatcher.table.held_keys - limits.held_keys
        if extra > 0 or self._has_lowered_waiters:
            self._has_lowered_waiters = extra > 0
            waiters = max(limits.waiters - max(extra, 0) // SET_KEYS_MAX, 0)
            dispatcher.table.configure(replace(limits, waiters=waiters), now_ns)
