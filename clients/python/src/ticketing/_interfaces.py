"""Client and ticket interfaces that your test doubles can implement.

If a function takes a `ClientLike`, you can pass it a real `Client` or a fake one.
"""

from collections.abc import Awaitable, Iterable
from contextlib import AbstractAsyncContextManager
from types import TracebackType
from typing import Any, Protocol, runtime_checkable

from ticketing._core.arguments import Duration, Forever
from ticketing._core.keys import Key
from ticketing._inspection import Inspection
from ticketing.errors import LostReason


@runtime_checkable
class TicketLike(Protocol):
    """The ticket interface. See `ticketing.Ticket` for details of its members."""

    @property
    def key(self) -> Key: ...
    @property
    def keys(self) -> tuple[Key, ...]: ...
    @property
    def token(self) -> int: ...
    @property
    def expires_at(self) -> float: ...
    @property
    def remaining(self) -> float: ...
    @property
    def is_lost(self) -> bool: ...
    async def release(self) -> None: ...
    async def extend(self, lease: Duration | None = None) -> None: ...
    def hand_over(self) -> str: ...
    async def wait_lost(self) -> LostReason | None: ...
    async def __aenter__(self) -> TicketLike: ...
    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None: ...


class AcquisitionLike(
    Awaitable[TicketLike], AbstractAsyncContextManager[TicketLike, Any], Protocol
):
    """The return type of `acquire`, for use with `await` or `async with`."""


@runtime_checkable
class ClientLike(Protocol):
    """The client interface. See `ticketing.Client` for details of its members."""

    def acquire(
        self,
        key: Key,
        *,
        lease: Duration | None = None,
        wait_timeout: Duration | Forever | None = None,
        auto_extend: bool | None = None,
    ) -> AcquisitionLike: ...
    def acquire_set(
        self,
        keys: Iterable[Key],
        *,
        lease: Duration | None = None,
        wait_timeout: Duration | Forever | None = None,
        auto_extend: bool | None = None,
    ) -> AcquisitionLike: ...
    async def try_acquire(
        self, key: Key, *, lease: Duration | None = None, auto_extend: bool | None = None
    ) -> TicketLike | None: ...
    async def adopt(
        self, reference: str, *, lease: Duration | None = None, auto_extend: bool | None = None
    ) -> TicketLike: ...
    async def ping(self) -> None: ...
    async def close(self) -> None: ...


@runtime_checkable
class SharingClientLike(ClientLike, Protocol):
    """The client interface with `limit`, `shared` and `inspect`."""

    def acquire(
        self,
        key: Key,
        *,
        lease: Duration | None = None,
        wait_timeout: Duration | Forever | None = None,
        auto_extend: bool | None = None,
        limit: int | None = None,
        shared: bool = False,
    ) -> AcquisitionLike: ...
    async def try_acquire(
        self,
        key: Key,
        *,
        lease: Duration | None = None,
        auto_extend: bool | None = None,
        limit: int | None = None,
        shared: bool = False,
    ) -> TicketLike | None: ...
    async def inspect(self, key: Key) -> Inspection: ...


@runtime_checkable
class SyncTicketLike(Protocol):
    """The blocking ticket interface, exported as `ticketing.sync.TicketLike`."""

    @property
    def key(self) -> Key: ...
    @property
    def keys(self) -> tuple[Key, ...]: ...
    @property
    def token(self) -> int: ...
    @property
    def expires_at(self) -> float: ...
    @property
    def remaining(self) -> float: ...
    @property
    def is_lost(self) -> bool: ...
    def release(self) -> None: ...
    def extend(self, lease: Duration | None = None) -> None: ...
    def hand_over(self) -> str: ...
    def wait_lost(self, timeout: Duration | None = None) -> LostReason | None: ...
    def __enter__(self) -> SyncTicketLike: ...
    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None: ...


@runtime_checkable
class SyncClientLike(Protocol):
    """The blocking client interface, exported as `ticketing.sync.ClientLike`."""

    def acquire(
        self,
        key: Key,
        *,
        lease: Duration | None = None,
        wait_timeout: Duration | Forever | None = None,
        auto_extend: bool | None = None,
    ) -> SyncTicketLike: ...
    def acquire_set(
        self,
        keys: Iterable[Key],
        *,
        lease: Duration | None = None,
        wait_timeout: Duration | Forever | None = None,
        auto_extend: bool | None = None,
    ) -> SyncTicketLike: ...
    def try_acquire(
        self, key: Key, *, lease: Duration | None = None, auto_extend: bool | None = None
    ) -> SyncTicketLike | None: ...
    def adopt(
        self, reference: str, *, lease: Duration | None = None, auto_extend: bool | None = None
    ) -> SyncTicketLike: ...
    def ping(self) -> None: ...
    def close(self) -> None: ...


@runtime_checkable
class SyncSharingClientLike(SyncClientLike, Protocol):
    """The blocking interface with limits and `inspect`: `ticketing.sync.SharingClientLike`."""

    def acquire(
        self,
        key: Key,
        *,
        lease: Duration | None = None,
        wait_timeout: Duration | Forever | None = None,
        auto_extend: bool | None = None,
        limit: int | None = None,
        shared: bool = False,
    ) -> SyncTicketLike: ...
    def try_acquire(
        self,
        key: Key,
        *,
        lease: Duration | None = None,
        auto_extend: bool | None = None,
        limit: int | None = None,
        shared: bool = False,
    ) -> SyncTicketLike | None: ...
    def inspect(self, key: Key) -> Inspection: ...
