"""Notes in /tmp that say until when a single server's keys may be held at its addresses.

A server that takes over an address with other data, for example under another user, waits that
long. A note's name and times say everything, so no server opens another's note. The name is
`PREFIX,PLACE,HOST,IDENTITY,RANDOM`, and ticketingd uses the same.

Only the notes' own thread touches /tmp, which may hang.
"""

import asyncio
import hashlib
import os
import stat
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import NamedTuple

from ticketing_server.driver.logger import Logger
from ticketing_server.driver.threads import REFUSED, try_start
from ticketing_server.protocol.constants_gen import CLIENT_LEASE_MS_DEFAULT
from ticketing_server.settings.addresses import Address
from ticketing_server.settings.table import Settings

WHY_WAITING = "the last server at this address had other data, and its keys may still be held"
_FOLDER = "/tmp"
"""Not TMPDIR, because a shell may have it and cron may not."""
_PREFIX = ".ticketing-note"
_ANY_HOST = "any"
_RENEW_S = 1.0
_AHEAD_S = CLIENT_LEASE_MS_DEFAULT / 1e3 + 2 * _RENEW_S
"""The most that a note counts for."""
_TIMEOUT_S = 2.0
"""How long the server waits for /tmp when it starts or stops."""
_POLL_S = 0.1


class _OtherNote(NamedTuple):
    ends_s: float
    """A reading of `time.monotonic`."""
    path: str


class AddressNotes:
    """One server's notes. Call its methods only from the event loop."""

    def __init__(self, settings: Settings, bound: Sequence[Address], identity: int) -> None:
        """Start the thread. `identity` is the data directory's node id, or random in memory."""
        ports = {address.port for address in (*settings.listen, *settings.listen_v3)}
        places = {_place(it) for it in bound if it.is_unix or it.port in ports}
        self._files = _Files(places, f"{identity:x}", os.fsencode(settings.data_dir or "memory"))
        self._waits = settings.waits_for_notes
        self._loop = asyncio.get_running_loop()
        self._changes: SimpleQueue[bool | None] = SimpleQueue()
        """None ends the thread."""
        self._is_in_use: bool | None = None
        self._other: _OtherNote | None = None
        self._has_searched = asyncio.Event()
        self._has_ended = asyncio.Event()
        if try_start("notes", self._run) is None:
            if self._waits:
                raise RuntimeError(REFUSED)
            self._has_ended.set()

    async def wait_for_others(self, log: Logger, stop_asked: asyncio.Event) -> None:
        """Wait until the notes of other data have ended, or the server is told to stop."""
        if not await _is_set_in_time(self._has_searched):
            text = (
                "/tmp doesn't answer, so this server can't tell whether the last one at its address"
                " had other data"
            )
            log.always("warning", "other_data", text=text)
            return
        if other := self._other:
            left_s = max(0.0, other.ends_s - time.monotonic())
            text = (
                f"this server accepts no client for {left_s:.0f} s, because {WHY_WAITING}. The note"
                " names that data; to use it, set --data-dir. If no key is held, delete the notes,"
                " or start with --restart-grace 0"
            )
            fields: dict[str, float | str] = {"left_s": round(left_s, 3), "note": other.path}
            log.always("warning", "other_data", fields, text=text)
        while (other := self._other) and time.monotonic() < other.ends_s:
            if stop_asked.is_set():
                return
            await asyncio.sleep(_POLL_S)

    def set_in_use(self, is_in_use: bool) -> None:
        """Say whether keys may be held. No note is written or removed before the first call."""
        if is_in_use != self._is_in_use:
            self._is_in_use = is_in_use
            self._changes.put(is_in_use)

    async def close(self) -> None:
        """Wait a moment for the last change. Notes that are in use stay."""
        self._changes.put(None)
        if self._is_in_use is not None:
            await _is_set_in_time(self._has_ended)

    def _run(self) -> None:
        limit_s = time.monotonic() + _AHEAD_S
        is_in_use: bool | None = None
        while True:
            if is_in_use is None:
                self._other = self._files.search(limit_s)
                self._tell_loop(self._has_searched.set)
            elif is_in_use:
                # A killed server can't update its notes, so they stay ahead of the clock.
                self._files.renew()
            else:
                self._files.remove()
            repeats = is_in_use or (is_in_use is None and self._waits and self._other)
            with suppress(Empty):
                is_in_use = self._changes.get(timeout=_RENEW_S if repeats else None)
                if is_in_use is None:
                    break
        self._files.close()
        self._tell_loop(self._has_ended.set)

    def _tell_loop(self, callback: Callable[[], None]) -> None:
        with suppress(RuntimeError):  # The loop is closed if the server has given up waiting.
            self._loop.call_soon_threadsafe(callback)


class _Files:
    """The thread's side. It ignores all errors, because a server must run without /tmp."""

    def __init__(self, places: set[tuple[str, str]], identity: str, text: bytes) -> None:
        self._places = places
        self._identity = identity
        self._text = text
        self._own: dict[tuple[str, str], tuple[int, str]] = {}
        """The descriptor and the path of each place's note."""
        self._inherited: list[str] = []
        """The notes from earlier runs with the same data."""

    def search(self, limit_s: float) -> _OtherNote | None:
        """Return the note of other data that ends last. Delete all notes that have ended."""
        others = []
        self._inherited.clear()
        with suppress(OSError), os.scandir(_FOLDER) as entries:
            for entry in entries:
                parts = entry.name.split(",")
                if len(parts) != 5 or parts[0] != _PREFIX:
                    continue
                with suppress(OSError):
                    info = entry.stat(follow_symlinks=False)
                    if not stat.S_ISREG(info.st_mode):
                        continue
                    # Anybody can set a file's time, but not the time of that change.
                    left_s = min(info.st_mtime, info.st_ctime + _AHEAD_S) - time.time()
                    # A new note looks as if it had just ended, until its time is set.
                    if left_s < -_TIMEOUT_S:
                        os.unlink(entry.path)
                    elif self._overlaps(parts[1], parts[2]):
                        if parts[3] == self._identity:
                            self._inherited.append(entry.path)
                        else:
                            ends_s = min(limit_s, time.monotonic() + left_s)
                            others.append(_OtherNote(ends_s, entry.path))
        return max((it for it in others if it.ends_s > time.monotonic()), default=None)

    def renew(self) -> None:
        for place in self._places:
            with suppress(OSError):
                if place in self._own and not os.path.lexists(self._own[place][1]):
                    os.close(self._own.pop(place)[0])
                if place not in self._own:
                    prefix = ",".join((_PREFIX, *place, self._identity, ""))
                    self._own[place] = tempfile.mkstemp(prefix=prefix, dir=_FOLDER)
                    # The text is only for people, and a full disk may still take an empty note.
                    with suppress(OSError):
                        os.fchmod(self._own[place][0], 0o644)
                        os.write(self._own[place][0], self._text + b"\n")
                os.utime(self._own[place][0], (time.time(), time.time() + _AHEAD_S))

    def remove(self) -> None:
        for path in (*(path for _, path in self._own.values()), *self._inherited):
            with suppress(OSError):
                os.unlink(path)
        self._inherited.clear()
        self.close()

    def close(self) -> None:
        while self._own:
            _, (descriptor, _) = self._own.popitem()
            with suppress(OSError):
                os.close(descriptor)

    def _overlaps(self, name: str, host: str) -> bool:
        return any(
            own_name == name and (own_host == host or _ANY_HOST in (own_host, host))
            for own_name, own_host in self._places
        )


async def _is_set_in_time(event: asyncio.Event) -> bool:
    with suppress(TimeoutError):
        await asyncio.wait_for(event.wait(), _TIMEOUT_S)
    return event.is_set()


def _place(address: Address) -> tuple[str, str]:
    """Return the port or a digest of the socket's path, with its network, and the host."""
    if address.is_unix:
        path = os.fsencode(os.path.realpath(address.path))
        return f"{hashlib.sha256(path).hexdigest()[:16]}.{_network()}", _ANY_HOST
    return f"{address.port}.{_network()}", _ANY_HOST if address.is_wildcard else address.host


def _network() -> int:
    """Return the number of the network namespace, because containers may share /tmp."""
    try:
        return os.stat("/proc/self/ns/net").st_ino
    except OSError:
        return 0
