"""OpenTelemetry spans for the time a program spends waiting for a key and holding it.

    async with ticketing.otel.acquire(client, "orders/42") as ticket:
        ...

This needs the `otel` extra, or `pip install opentelemetry-api`. The spans go wherever your
program sends its other spans. `ticketing hold` is the current span while the block runs, so spans
created inside the block are its children.
"""

import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Any

from opentelemetry import trace

from ticketing._core.arguments import Duration, Forever, check_exclusive
from ticketing._core.keys import Key
from ticketing._interfaces import ClientLike, SyncClientLike, SyncTicketLike, TicketLike
from ticketing._options import __version__
from ticketing.errors import TicketingError

__all__ = ["acquire", "acquire_sync"]


@asynccontextmanager
async def acquire(
    client: ClientLike,
    *keys: Key,
    lease: Duration | None = None,
    wait_timeout: Duration | Forever | None = None,
    auto_extend: bool | None = None,
    limit: int | None = None,
    shared: bool = False,
) -> AsyncIterator[TicketLike]:
    """Acquire one or more keys for an `async with` block, with tracing.

    One span covers the wait for the keys, and another covers the time they are held. The options
    and errors are the same as for `client.acquire` and `client.acquire_set`.
    """
    with _span("acquire", keys, trace.SpanKind.CLIENT) as span:
        sharing = _sharing(keys, limit, shared)
        if len(keys) == 1:
            ticket = await client.acquire(
                keys[0], lease=lease, wait_timeout=wait_timeout, auto_extend=auto_extend, **sharing
            )
        else:
            ticket = await client.acquire_set(
                keys, lease=lease, wait_timeout=wait_timeout, auto_extend=auto_extend
            )
        span.set_attribute("ticketing.token", ticket.token)
    with _span("hold", keys, trace.SpanKind.INTERNAL) as span:
        span.set_attribute("ticketing.token", ticket.token)
        async with ticket:
            yield ticket


@contextmanager
def acquire_sync(
    client: SyncClientLike,
    *keys: Key,
    lease: Duration | None = None,
    wait_timeout: Duration | Forever | None = None,
    auto_extend: bool | None = None,
    limit: int | None = None,
    shared: bool = False,
    cancel: threading.Event | None = None,
) -> Iterator[SyncTicketLike]:
    """Like `acquire`, but for a blocking client and a `with` block."""
    options: dict[str, Any] = {
        "lease": lease,
        "wait_timeout": wait_timeout,
        "auto_extend": auto_extend,
    }
    if cancel is not None:  # a plain `ClientLike` doesn't accept it
        options["cancel"] = cancel
    unentered: SyncTicketLike | None = None
    try:
        with _span("acquire", keys, trace.SpanKind.CLIENT) as span:
            options |= _sharing(keys, limit, shared)
            if len(keys) == 1:
                ticket = unentered = client.acquire(keys[0], **options)
            else:
                ticket = unentered = client.acquire_set(keys, **options)
            span.set_attribute("ticketing.token", ticket.token)
        with _span("hold", keys, trace.SpanKind.INTERNAL) as span, ticket:
            unentered = None
            span.set_attribute("ticketing.token", ticket.token)
            yield ticket
    finally:
        if unentered is not None:  # an interrupt came between the spans, as one was being exported
            with suppress(TicketingError):
                unentered.release()


def _sharing(keys: tuple[Key, ...], limit: int | None, shared: bool) -> dict[str, Any]:
    """Return the options to pass on. A plain `ClientLike` doesn't accept them, even as defaults."""
    if len(keys) != 1:
        check_exclusive(limit, shared)
    return {} if limit is None and shared is False else {"limit": limit, "shared": shared}


@contextmanager
def _span(phase: str, keys: tuple[Key, ...], kind: trace.SpanKind) -> Iterator[trace.Span]:
    # Don't fail here on a key of the wrong type. The client rejects it later, with a clearer error
    # than `decode` would give.
    shown = [key.decode(errors="replace") if isinstance(key, bytes) else str(key) for key in keys]
    tracer = trace.get_tracer("ticketing", __version__)
    attributes = {"ticketing.keys": shown}
    with tracer.start_as_current_span(f"ticketing {phase}", kind=kind, attributes=attributes) as it:
        yield it
