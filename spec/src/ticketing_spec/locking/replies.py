"""The frames that the model sends to clients, with the names and fields of PROTOCOL.md."""

from dataclasses import dataclass
from enum import IntEnum
from typing import NamedTuple


class DropReason(IntEnum):
    """Why a ticket ended without a release by its client."""

    LEASE_OVER = 1
    OPERATOR = 2
    OTHER_CLIENT = 3


class ErrorCode(IntEnum):
    """The errors that refuse one request and leave its connection open."""

    LEASE_TOO_LONG = 2
    FORBIDDEN = 11


@dataclass(frozen=True)
class Reply:
    """The reply to a request."""

    request_id: int


@dataclass(frozen=True)
class Granted(Reply):
    """The request has a ticket."""

    token: int
    waited_ms: int


class TimedOut(Reply):
    """The wait ended, or a try found a key unavailable."""


class Overloaded(Reply):
    """The request would exceed one of the server's limits."""


class Released(Reply):
    """The ticket has ended."""


class NotHeld(Reply):
    """No ticket with this token holds the key."""


class OtherKeys(Reply):
    """A version 3 release named some of the ticket's keys, but not exactly its keys."""


@dataclass(frozen=True)
class Extended(Reply):
    """The lease lasts at least as long as requested."""

    remaining_ms: int


class Cancelled(Reply):
    """The acquire request is neither waiting nor holding any longer."""


class Holder(NamedTuple):
    """One ticket in the reply to an inspect request."""

    token: int
    limit: int
    remaining_ms: int
    label: bytes


@dataclass(frozen=True)
class Holders(Reply):
    """The reply to an inspect request."""

    holder_count: int
    waiter_count: int
    paused_ms: int
    holders: list[Holder]


@dataclass(frozen=True)
class Error(Reply):
    """The request was refused."""

    code: ErrorCode


@dataclass(frozen=True)
class Dropped:
    """Tells a client that it has lost a ticket. This frame answers no request."""

    token: int
    reason: DropReason
