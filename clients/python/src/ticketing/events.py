"""The events that the `on_event` hook receives.

Each event has a `kind`, an identifier that is the same in every client library. Times are in
seconds. The asyncio client calls the hook on its event loop, so the hook must not block. The
blocking client calls the hook on a separate thread. Exceptions raised by the hook are logged and
otherwise ignored.
"""

from dataclasses import asdict, dataclass
from typing import Any, ClassVar

from ticketing.errors import LostReason

Key = str | bytes
"""A key as supplied by the caller: text (sent as UTF-8) or bytes."""


@dataclass(frozen=True, slots=True)
class Event:
    """The base class of all events."""

    kind: ClassVar[str] = "event"

    def as_json(self) -> dict[str, Any]:
        """Return the kind and the fields, ready for `json.dumps` or a structured logger.

        The token is a string, because JavaScript and `jq` would round the number. Keys are text,
        with escapes for bytes that aren't UTF-8.
        """
        fields = {"kind": self.kind} | asdict(self)
        if "keys" in fields:
            fields["keys"] = [
                key if isinstance(key, str) else key.decode(errors="backslashreplace")
                for key in fields["keys"]
            ]
        if "token" in fields:
            fields["token"] = str(fields["token"])
        if isinstance(reason := fields.get("reason"), LostReason):
            fields["reason"] = reason.value
        return fields


@dataclass(frozen=True, slots=True)
class Granted(Event):
    """An acquire request was granted after `waited` seconds."""

    kind: ClassVar[str] = "granted"
    keys: tuple[Key, ...]
    token: int
    waited: float


@dataclass(frozen=True, slots=True)
class TimedOut(Event):
    """An acquire request timed out after `waited` seconds."""

    kind: ClassVar[str] = "timed_out"
    keys: tuple[Key, ...]
    waited: float


@dataclass(frozen=True, slots=True)
class Released(Event):
    """A ticket was released after being held for `held` seconds."""

    kind: ClassVar[str] = "released"
    keys: tuple[Key, ...]
    token: int
    held: float


@dataclass(frozen=True, slots=True)
class Extended(Event):
    """A lease was extended, and now ends in `remaining` seconds."""

    kind: ClassVar[str] = "extended"
    keys: tuple[Key, ...]
    token: int
    remaining: float


@dataclass(frozen=True, slots=True)
class Lost(Event):
    """A ticket was lost before its holder released it. `reason` gives the cause."""

    kind: ClassVar[str] = "lost"
    keys: tuple[Key, ...]
    token: int
    reason: LostReason


@dataclass(frozen=True, slots=True)
class Connected(Event):
    """The client connected to a server that is ready for requests."""

    kind: ClassVar[str] = "connected"
    address: str


@dataclass(frozen=True, slots=True)
class Disconnected(Event):
    """The connection was lost or closed.

    The client reconnects automatically unless the program has closed the client.
    """

    kind: ClassVar[str] = "disconnected"
    address: str
    reason: str
