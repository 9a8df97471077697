"""Runs the core on a thread of its own, with `poll` and non-blocking sockets.

The thread runs none of the program's code, and uses nothing that gevent or eventlet replace.
"""

import _socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from ticketing._clock import now_ns
from ticketing._core.deadlines import NS_PER_S
from ticketing._core.effects import Connect, Disconnect, Notify, Send, TicketEnded
from ticketing._core.settings import CoreSettings
from ticketing._driver.base import LONGEST_SLEEP_NS, Driver
from ticketing._driver.hook import HookThread, call_hook
from ticketing._host.log import log
from ticketing._host.threads import HAS_EVENTFD, READABLE, WRITABLE, Waker, native
from ticketing._transport.connection import QUIET_NS, Connection
from ticketing._transport.sockets import new_socket

if TYPE_CHECKING:
    from ticketing._options import OnEvent
    from ticketing._tls import Tls

_MEMORY_TRIES = 100
_MEMORY_PAUSE_S = 0.1
_sleep = native("time", "sleep")


class ThreadDriver(Driver):
    """The driver of the blocking client."""

    def __init__(self, settings: CoreSettings, tls: Tls | None, on_event: OnEvent | None) -> None:
        self.connections: dict[int, Connection] = {}
        """The client's connection and a scout's, by serial number."""
        self._waker: Waker | None = Waker()
        self._is_asleep = False
        self._wrote_ns = 0
        self.wakers = [Waker()] if HAS_EVENTFD else []
        """The callers' waker, unless one has borrowed it. One each would use up descriptors."""
        self._on_event = on_event
        self.logs = HookThread("ticketing-logs")
        self._events = HookThread("ticketing-events", self._warn_of_slow_hook)
        self.hook_threads = (self.logs,) if on_event is None else (self._events, self.logs)
        self.on_delivered: list[Callable[[], None]] = []
        """Functions to call as soon as no release or cancel request is unanswered."""
        self.on_written: list[Callable[[], None]] = []
        """Functions to call once the output has been offered to the connection, if there is one."""
        super().__init__(settings, tls)

    def run(self) -> None:
        """Drive the core until the client is closed."""
        try:
            while True:
                self._work()
                if self.is_stopped:
                    break
                self._wait()
            self._read_inbox()  # calls that arrived in the meantime fail at once
            self._run_effects()
        except BaseException as error:
            for _ in range(_MEMORY_TRIES):
                try:
                    self.crash(error)
                    break
                except MemoryError:  # the program hasn't freed its memory yet
                    _sleep(_MEMORY_PAUSE_S)
        finally:
            self.stop()

    def stop(self) -> None:
        """Close the sockets, and let the threads for the hook and the logger end."""
        self.is_stopped = True
        for serial in list(self.connections):
            self._close_connection(serial)
        self._waker = None
        self.wakers.clear()
        for notify in self.on_delivered + self.on_written:
            notify()
        for thread in self.hook_threads:
            thread.close()

    def wake(self) -> None:
        if self._is_asleep and (waker := self._waker) is not None:
            waker.set()

    def _work(self) -> None:
        core = self.core
        if core.effects:  # first, so that the same turn sends the next call of a caller who wakes
            self._run_effects()
        if self.inbox:
            self._read_inbox()
        if now_ns() >= self._wake_ns:
            self._run_deadlines()
        if core.effects:
            self._run_effects()
        if core.has_output():
            connection = self.connections.get(core.serial)
            if connection and not connection.unsent and self.in_its_process:
                now = now_ns()
                if now - self._wrote_ns > QUIET_NS:
                    connection.read_backlog(partial(self._read, connection))
                    now = now_ns()
                self._wrote_ns = now
                if output := core.take_output(now):  # there is none if the connection has ended
                    self._send(connection, output)
        while self.on_written:
            self.on_written.pop()()
        if self.on_delivered and not core.has_pending_cleanup:
            while self.on_delivered:
                self.on_delivered.pop()()

    def _wait(self) -> None:
        waker = self._waker
        assert waker is not None
        for connection in self.connections.values():
            is_idle = connection.is_connected and not connection.unsent
            events = READABLE if is_idle else READABLE | WRITABLE
            if events != connection.events:
                connection.events = events
                waker.watch(connection.fd, events)
        now, wake_ns = now_ns(), self.core.next_deadline_ns()
        if wake_ns is None or wake_ns - now > LONGEST_SLEEP_NS:
            wake_ns = now + LONGEST_SLEEP_NS
        self._wake_ns = wake_ns
        # A caller fills the inbox and then reads this flag, so one side sees what the other did.
        self._is_asleep = True
        has_work = self.inbox or self.core.effects or wake_ns < now
        ready = waker.wait(0 if has_work else (wake_ns - now) / NS_PER_S)
        self._is_asleep = False
        for fd, events in ready:
            for connection in self.connections.values():
                if connection.fd == fd:
                    self._serve(connection, events)
                    break

    def _read_sockets(self) -> None:
        for connection in list(self.connections.values()):
            if connection.is_connected:
                self._read(connection)

    def _read(self, connection: Connection) -> bool:
        """Read once, and return whether the connection is still open."""
        self._serve(connection, READABLE)
        return connection.serial in self.connections

    def _serve(self, connection: Connection, events: int) -> None:
        try:
            if not connection.is_connected:
                connection.finish_connecting()
            data = b"" if events == WRITABLE else connection.receive()
        except OSError as error:
            self._on_connection_lost(connection, error)
            return
        if data:
            self.core.receive(connection.serial, data, now_ns())
        if connection.is_ended:
            self._on_connection_lost(connection, None)
        elif connection.unsent:
            self._send(connection, b"")

    def _send(self, connection: Connection, data: bytes) -> None:
        try:
            connection.send(data)
        except OSError as error:
            self._on_connection_lost(connection, error)

    def _on_connection_lost(self, connection: Connection, error: OSError | None) -> None:
        self._close_connection(connection.serial)
        cause = None if error is None else error.with_traceback(None)
        self.disconnected(connection.serial, cause, was_silent=connection.is_silent_after_tls)

    def _close_connection(self, serial: int) -> None:
        connection = self.connections.pop(serial, None)
        if connection is not None:
            if connection.events and self._waker is not None:
                self._waker.unwatch(connection.fd)
            with suppress(OSError):
                connection.socket.close()

    # Effects

    def _dial(self, effect: Connect) -> None:
        try:
            session = None if self._tls is None else self._tls.session(effect.endpoint.host)
            sock, target = new_socket(_socket.socket, effect.endpoint, effect.address)
            self.connections[effect.serial] = Connection(effect.serial, sock, session)
            with suppress(BlockingIOError):
                sock.connect(target)
        except (OSError, ValueError) as error:
            self._close_connection(effect.serial)
            self.disconnected(effect.serial, error.with_traceback(None))

    def _send_hello(self, effect: Send) -> None:
        if connection := self.connections.get(effect.serial):
            self._send(connection, effect.data)

    def _disconnect(self, effect: Disconnect) -> None:
        self._close_connection(effect.serial)

    def _ticket_ended(self, effect: TicketEnded) -> None:
        listeners = effect.ticket.listeners
        while listeners:
            listeners.popitem()[0]()

    def _notify(self, effect: Notify) -> None:
        if self._on_event is not None:
            self._events.put(partial(call_hook, self._on_event, effect.event))

    def log(self, level: str, text: str) -> None:
        self.logs.put(partial(log, level, text))

    def _warn_of_slow_hook(self, text: str) -> None:
        self.log("warning", f"on_event is too slow: {text}")

    def close_socket_in_child(self) -> None:
        self._waker = None
        self.wakers.clear()
        for connection in self.connections.values():
            connection.socket.close()
