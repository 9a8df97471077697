"""The Python client for Ticketing, a distributed lock server.

    async with ticketing.connect() as client:
        async with client.acquire("orders/42") as ticket:
            ...

`ticketing.sync` offers the same functions for programs that don't use asyncio. All times are in
seconds.
"""

from typing import TYPE_CHECKING

from ticketing._clock import monotonic
from ticketing._core.arguments import FOREVER
from ticketing._core.keys import Key
from ticketing._driver import exit as _exit  # noqa: F401
from ticketing._host.on_demand import on_demand
from ticketing._options import __version__
from ticketing.errors import (
    AuthError,
    ClosedError,
    ConnectionFailedError,
    HeldError,
    InvalidArgumentError,
    LostError,
    LostReason,
    NotHeldError,
    OverloadedError,
    ProtocolError,
    ReplyTimeoutError,
    TicketingError,
    WaitTimeoutError,
)

if TYPE_CHECKING:
    from ticketing import sync
    from ticketing._client import Client, connect
    from ticketing._inspection import Holder, Inspection
    from ticketing._interfaces import ClientLike, SharingClientLike, TicketLike
    from ticketing._ticket import Acquisition, Ticket
    from ticketing._tls import TlsOptions
    from ticketing.events import Event
else:
    __getattr__, __dir__ = on_demand(
        globals(),
        Acquisition="ticketing._ticket:Acquisition",
        Client="ticketing._client:Client",
        ClientLike="ticketing._interfaces:ClientLike",
        Event="ticketing.events:Event",
        Holder="ticketing._inspection:Holder",
        Inspection="ticketing._inspection:Inspection",
        SharingClientLike="ticketing._interfaces:SharingClientLike",
        Ticket="ticketing._ticket:Ticket",
        TicketLike="ticketing._interfaces:TicketLike",
        TlsOptions="ticketing._tls:TlsOptions",
        connect="ticketing._client:connect",
        events="ticketing.events",
        sync="ticketing.sync",
    )

__all__ = [
    "FOREVER",
    "Acquisition",
    "AuthError",
    "Client",
    "ClientLike",
    "ClosedError",
    "ConnectionFailedError",
    "Event",
    "HeldError",
    "Holder",
    "Inspection",
    "InvalidArgumentError",
    "Key",
    "LostError",
    "LostReason",
    "NotHeldError",
    "OverloadedError",
    "ProtocolError",
    "ReplyTimeoutError",
    "SharingClientLike",
    "Ticket",
    "TicketLike",
    "TicketingError",
    "TlsOptions",
    "WaitTimeoutError",
    "__version__",
    "connect",
    "monotonic",
    "sync",
]


def _imports_for_bundlers() -> None:
    """Show Nuitka the modules that are imported on demand. Nothing calls this function."""
    from ticketing import (  # noqa: F401
        _client,
        _inspection,
        _interfaces,
        _ticket,
        _tls,
        events,
        sync,
    )
