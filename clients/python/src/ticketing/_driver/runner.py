"""Runs the blocking client's background thread, which handles calls from other threads.

A signal handler can interrupt a thread at any point. If that happens inside one of the standard
library's locks or queues, the lock may never be released. Callers therefore don't share any of
these with the background thread. Instead, each caller atomically appends an `Order` to a deque and
waits for its own private signal. If the caller is interrupted, a weak reference callback tells the
background thread to undo the call.
"""

from __future__ import annotations

import sys
import threading
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

from ticketing._clock import monotonic, now_ns
from ticketing._core.records import HeldTicket
from ticketing._core.settings import CoreSettings
from ticketing._driver.exit import running
from ticketing._driver.hook import LAST_S
from ticketing._driver.thread import ThreadDriver
from ticketing._host.threads import Signal, current_owner, is_patched, native, new_signal, thread_id
from ticketing.errors import ClosedError, TicketingError

if TYPE_CHECKING:
    from ticketing._options import OnEvent
    from ticketing._tls import Tls

_LOOK_UP_S = 0.5
"""The interval, in seconds, at which a blocked caller checks for signals.

Polling is needed because a signal that arrives just before a wait begins doesn't interrupt that
wait.
"""

ResultT = TypeVar("ResultT")
Undo = Callable[[], None]
Start = Callable[[ThreadDriver, "Order"], Undo | None]


class Call:
    """A pending call. Only the caller has a strong reference to this object."""

    __slots__ = ("__weakref__", "_answered", "_error", "_value")

    def __init__(self) -> None:
        self._answered = new_signal()
        self._value: Any = None
        self._error: BaseException | None = None

    def answer(self, value: Any, error: BaseException | None) -> None:
        """Deliver the result to the waiting caller. Must be called at most once."""
        self._value, self._error = value, error
        self._answered.set()

    def forget(self) -> None:
        """Discard the call's result.

        If the result is a ticket that the caller never received, the ticket is released when it is
        garbage-collected.
        """
        self._value = None

    def result(self, runner: Runner, seconds: float | None) -> Any:
        """Wait up to `seconds` for the result and return it, or return None on timeout."""
        ends_s = None if seconds is None else monotonic() + seconds
        while True:
            over = runner.over  # if true, no more answers will arrive
            left_s = _LOOK_UP_S if ends_s is None else ends_s - monotonic()
            if not over:
                self._answered.wait(max(0, min(left_s, _LOOK_UP_S)))
            if self._answered.is_set:
                break
            if over:
                runner.driver.core.check_open()
                raise ClosedError("the client is closed")
            if left_s <= 0:
                return None
        if self._error is not None:
            raise self._error
        value, self._value = self._value, None  # an interrupt's traceback may keep the call alive
        return value


class Order(weakref.ref[Call]):
    """A call submitted to the client's background thread.

    The core uses this object as the `waiter` that receives the call's result.
    """

    dropped = False
    """Whether the caller was interrupted. Checking the weak reference to the `Call` isn't enough,
    because a traceback may keep that object alive after an interrupt."""
    certain = False
    """Whether the call must be carried out even if the caller was interrupted."""
    finish: Callable[[Any], Any] | None = None
    """Converts the core's result into the value that is returned to the caller."""
    start: Start | None = None
    _undo: Undo | None = None

    def seen(self, driver: ThreadDriver) -> None:
        """Start the call, or undo it if the caller is no longer waiting.

        The driver invokes this method twice: when the call is submitted, and when the caller
        discards it.
        """
        start, self.start = self.start, None
        if start is None:
            undo, self._undo = self._undo, None
            if undo is not None and self.done():
                undo()
        elif self.certain or not self.done():
            try:
                self._undo = start(driver, self)
            except MemoryError:
                raise  # the core may have stopped halfway, so the driver must end
            except Exception as error:
                self.set_exception(error)

    def done(self) -> bool:
        """Return whether the caller has stopped waiting for the result."""
        return self.dropped or self() is None

    def set_result(self, value: Any) -> None:
        """Deliver the result to the caller. After this, the call can no longer be undone."""
        call = self()
        if call is not None and not self.dropped:
            self._undo = None
            call.answer(value if self.finish is None else self.finish(value), None)

    def set_exception(self, error: BaseException) -> None:
        """Fail the call with this error."""
        call = self()
        if call is not None:
            self._undo = None
            call.answer(None, error)


class _Exit:
    """The message that the program is exiting."""

    def __init__(self) -> None:
        self.delivered = new_signal()
        self._exiting = current_owner()

    def seen(self, driver: ThreadDriver) -> None:
        driver.on_delivered.append(self.delivered.set)
        driver.core.exit(self._has_ended, now_ns())

    def _has_ended(self, held: HeldTicket) -> bool:
        return held.owner is not None and (held.owner() is None or held.owner == self._exiting)


class Runner:
    """A blocking client's background thread and driver. Calls can be submitted before `start`."""

    def __init__(self, settings: CoreSettings, tls: Tls | None, on_event: OnEvent | None) -> None:
        self.driver = ThreadDriver(settings, tls, on_event)
        self._has_ended = False
        self._thread: threading.Thread | None = None
        self._thread_id: int | None = None

    @property
    def over(self) -> bool:
        """Whether the background thread has ended, or can't run because Python is shutting down."""
        return self._has_ended or sys.is_finalizing()

    def start(self) -> None:
        """Start the threads. Raise ClosedError if Python is shutting down."""
        if sys.is_finalizing():
            raise ClosedError("the program is exiting")
        running.add(self)
        try:
            for thread in self.driver.hook_threads:
                thread.start()
            if is_patched("_thread", "start_new_thread"):
                native("_thread", "start_new_thread")(self._main, ())
            else:
                self._thread = threading.Thread(
                    target=self._main, name="ticketing-client", daemon=True
                )
                self._thread.start()
        except BaseException:
            self._has_ended = True
            self.driver.is_over = True  # ends the background thread, if it did start
            running.discard(self)
            for thread in self.driver.hook_threads:
                thread.close()
            raise

    def _main(self) -> None:
        self._thread_id = thread_id()
        try:
            self.driver.run()
        finally:
            self._has_ended = True
            self._thread_id = None
            running.discard(self)

    def call(
        self,
        start: Start,
        finish: Callable[[Any], ResultT] | None = None,
        *,
        certain: bool = False,
        seconds: float | None = None,
    ) -> ResultT:
        """Run `start` on the client's thread, and return the result after applying `finish`.

        If the caller is interrupted, the call is undone unless `certain` is true. Return None if
        there is no result within `seconds`.
        """
        if thread_id() == self._thread_id:  # the garbage collector can run a finalizer here
            if not certain:
                raise RuntimeError("a client can't be called from its own thread")
            seconds = 0
        call = Call()
        order = Order(call, self.driver.inbox.append)
        order.certain = certain
        order.finish = finish
        order.start = start
        try:
            self.driver.post(order)
            result: ResultT = call.result(self, seconds)
            return result
        except TicketingError:
            raise
        except BaseException:
            order.dropped = True
            call.forget()
            self.driver.post(order)
            raise

    def join(self) -> None:
        """Wait for the threads to end. The core must be closed first."""
        if thread_id() == self._thread_id or sys.is_finalizing():
            return
        if self._thread is not None and self._thread.is_alive():
            self._thread.join()
        ends_s = monotonic() + LAST_S
        for thread in self.driver.hook_threads:
            thread.join(ends_s)

    def begin_exit(self) -> Signal:
        """Start to deliver the releases that an exit sends. The signal is set when they are."""
        message = _Exit()
        self.driver.post(message)
        if self.driver.is_over:
            message.delivered.set()
        return message.delivered
