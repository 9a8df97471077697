"""Threads and waits that also work in programs that use gevent or eventlet.

Both libraries can replace the standard library's threads with greenlets. The blocking client
still does its I/O on a real thread, so that a busy greenlet can't delay a renewal. Its callers
wait through their library's hub, so that they don't block the other greenlets.
"""

import _socket
import os
import select
import sys
import weakref
from contextlib import suppress
from typing import Any

HAS_EVENTFD = hasattr(os, "eventfd")
READABLE = getattr(select, "POLLIN", 1)
WRITABLE = getattr(select, "POLLOUT", 4)


def _patcher(module: str, name: str) -> Any:
    """Return a function that looks up the original, or None if nothing was replaced."""
    gevent = sys.modules.get("gevent.monkey")
    if gevent is not None and gevent.is_object_patched(module, name):
        return lambda: gevent.get_original(module, name)
    eventlet = sys.modules.get("eventlet.patcher")
    if eventlet is not None and eventlet.already_patched:
        return lambda: getattr(eventlet.original(module), name)
    return None


def is_patched(module: str, name: str) -> bool:
    """Return whether gevent or eventlet may have replaced a name in a standard module."""
    return _patcher(module, name) is not None


def native(module: str, name: str) -> Any:
    """Return a name from a standard module, as it was before any monkey-patching."""
    original = _patcher(module, name)
    return getattr(__import__(module), name) if original is None else original()


_allocate_lock = native("_thread", "allocate_lock")
thread_id = native("_thread", "get_ident")
"""Returns the id of the real thread that runs the caller."""


class _ThreadMarker:
    """An object that lives as long as one thread. A thread's id won't do, as ids are reused."""


type Owner = weakref.ref[_ThreadMarker]
"""Stands for a thread. Calling it returns None once the thread has ended."""

_this_thread = native("_thread", "_local")()


def current_owner() -> Owner | None:
    """Return the calling thread, or None in a greenlet, which may outlive the main code."""
    greenlet = sys.modules.get("greenlet")
    if greenlet is not None and greenlet.getcurrent().parent is not None:
        return None
    try:
        life = _this_thread.life
    except AttributeError:
        life = _this_thread.life = _ThreadMarker()
    return weakref.ref(life)


class SocketPair:
    """Wakes a thread that waits for `fd` to become readable.

    The sockets close when the last reference goes, so no thread can write to a reused descriptor.
    """

    _ends: tuple[_socket.socket, ...] = ()

    def __init__(self) -> None:
        make = getattr(_socket, "socketpair", None) or native("socket", "socketpair")
        self._ends = self._reader, self._writer = make()
        self.fd: int = self._reader.fileno()
        for end in self._ends:
            end.setblocking(False)

    def wake(self) -> None:
        """Make `fd` readable. Thread-safe."""
        try:
            self._writer.send(b"\0")
        except TimeoutError:
            raise  # it comes from the program's signal handler
        except OSError:
            pass  # the buffer is full of earlier wake-ups

    def clear(self) -> None:
        """Read the wake-ups. Call this only if `fd` is readable."""
        self._reader.recv(4096)

    def __del__(self) -> None:
        for end in self._ends:
            end.close()


class _EventFd:
    """Does the work of a `SocketPair` with one descriptor."""

    fd = -1
    _close = staticmethod(native("os", "close"))

    def __init__(self) -> None:
        self.fd = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)

    def wake(self) -> None:
        os.eventfd_write(self.fd, 1)

    def clear(self) -> None:
        with suppress(BlockingIOError):  # a forked child has read the counter
            os.eventfd_read(self.fd)

    def __del__(self) -> None:
        if self.fd >= 0:
            self._close(self.fd)


class _SelectPoll:
    """Stands in for `select.poll` on Windows."""

    def __init__(self) -> None:
        self._select = native("select", "select")
        self._wanted: dict[int, int] = {}
        self.register = self._wanted.__setitem__
        self.unregister = self._wanted.__delitem__

    def poll(self, timeout_ms: float) -> list[tuple[int, int]]:
        writers = [fd for fd, events in self._wanted.items() if events & WRITABLE]
        readable, writable, failed = self._select(self._wanted, writers, writers, timeout_ms / 1000)
        return [(fd, READABLE) for fd in readable] + [(fd, WRITABLE) for fd in writable + failed]


class Waker:
    """Lets one thread at a time wait for a wake-up or for sockets.

    It needs fewer thread switches than a `Signal`. A thread that releases a lock keeps the GIL, so
    the thread that it wakes must sleep again, but `set` releases the GIL first.
    """

    def __init__(self) -> None:
        self._wake_fd = _EventFd() if HAS_EVENTFD else SocketPair()
        self.set = self._wake_fd.wake
        """Ends the current wait, or else the next one. Thread-safe."""
        try:
            self._poll = native("select", "poll")()
        except AttributeError:
            self._poll = _SelectPoll()
        self.watch, self.unwatch = self._poll.register, self._poll.unregister
        self.watch(self._wake_fd.fd, READABLE)

    def wait(self, seconds: float) -> list[tuple[int, int]]:
        """Wait up to `seconds`, and return the ready descriptors with their events."""
        ready: list[tuple[int, int]] = self._poll.poll(seconds * 1000)
        if (self._wake_fd.fd, READABLE) in ready:
            self._wake_fd.clear()
        return ready


class Signal:
    """A flag that one caller waits for, and that any thread can set."""

    __slots__ = ("_lock", "is_set")

    def __init__(self) -> None:
        self.is_set = False
        self._lock = _allocate_lock()
        self._lock.acquire()

    def set(self) -> None:
        """Set the flag, and wake the caller."""
        if not self.is_set:
            self.is_set = True
            try:
                self._lock.release()
            except RuntimeError:
                pass  # another thread set the flag at the same moment

    def wait(self, seconds: float | None) -> None:
        """Wait until the flag is set, or until `seconds` have passed."""
        if not self.is_set:
            self._lock.acquire(True, -1 if seconds is None else seconds)


class _GeventSignal(Signal):
    __slots__ = ("_event", "_loop")

    def __init__(self, hub: Any) -> None:
        self.is_set = False
        self._loop = hub.loop
        self._event = __import__("gevent.event").event.Event()

    def set(self) -> None:
        self.is_set = True
        with suppress(Exception):  # the hub was destroyed, together with the caller
            self._loop.run_callback_threadsafe(self._event.set)

    def wait(self, seconds: float | None) -> None:
        if not self.is_set:
            self._event.wait(seconds)


class _EventletSignal(Signal):
    __slots__ = ("_hubs", "_pair")

    def __init__(self, hubs: Any) -> None:
        self.is_set = False
        self._hubs = hubs
        self._pair = SocketPair()

    def set(self) -> None:
        self.is_set = True
        self._pair.wake()

    def wait(self, seconds: float | None) -> None:
        if not self.is_set:
            with suppress(_WaitOver):
                fd = self._pair.fd
                self._hubs.trampoline(fd, read=True, timeout=seconds, timeout_exc=_WaitOver)


class _WaitOver(Exception):
    """Ends a wait under eventlet. A TimeoutError could also come from the program."""


def new_signal() -> Signal:
    """Return a signal that the calling thread or greenlet can wait for."""
    return hub_signal() or Signal()


def hub_signal() -> Signal | None:
    """Return a signal for a caller that must wait through its hub, or None for any other."""
    greenlet = sys.modules.get("greenlet")
    if greenlet is not None:
        # A thread without a hub has no greenlets to block, and the hub itself can't yield.
        current = greenlet.getcurrent()
        gevent = sys.modules.get("gevent._hub_local")
        hub = None if gevent is None else gevent.get_hub_if_exists()
        if hub is not None and hub is not current:
            return _GeventSignal(hub)
        hubs = sys.modules.get("eventlet.hubs")
        hub = None if hubs is None else getattr(hubs._threadlocal, "hub", None)
        if hub is not None and hub.greenlet is not current:
            return _EventletSignal(hubs)
    return None
