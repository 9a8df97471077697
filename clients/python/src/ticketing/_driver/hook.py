"""Calls the program's event hook and logger without blocking the client."""

import collections
import os
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from ticketing._clock import monotonic
from ticketing._host.log import log
from ticketing._host.threads import Signal, new_signal

if TYPE_CHECKING:
    from ticketing._options import OnEvent
    from ticketing.events import Event

_WAITING_MAX = 1_000
LAST_S = 1.0
"""How many seconds the hook and the logger have for the remaining work after the client closes."""


def call_hook(hook: OnEvent, event: Event) -> None:
    """Call the hook, and log any exception that it raises."""
    try:
        hook(event)
    except Exception:
        import logging

        logging.getLogger("ticketing").exception("on_event raised for %s", event.kind)


class HookThread:
    """Runs the program's code for a blocking client, in order, on a dedicated thread.

    A slow hook or logger therefore delays only its own later calls. If the program has replaced
    threads with greenlets, this thread is a greenlet too, as the program's code expects.
    """

    def __init__(self, name: str, warn: Callable[[str], None] | None = None) -> None:
        self._warn = warn
        self._jobs: collections.deque[Callable[[], None]] = collections.deque()
        self._signal = Signal()
        self._dropping = False
        self._ends_s: float | None = None
        self._thread = threading.Thread(target=self._main, name=name, daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def put(self, job: Callable[[], None]) -> None:
        """Queue a call, or drop it if the queue is full."""
        dropping = len(self._jobs) > _WAITING_MAX
        if not dropping:
            self._jobs.append(job)
            self._signal.set()
        elif not self._dropping and self._warn is not None:
            self._warn(f"{_WAITING_MAX} events are queued; dropping new ones")
        self._dropping = dropping

    def flush(self, ends_s: float) -> None:
        """Wait for the calls that are queued, at most until `ends_s` on the monotonic clock."""
        if self._jobs:
            done = new_signal()
            self.put(done.set)
            done.wait(max(0, ends_s - monotonic()))

    def close(self) -> None:
        """Stop the thread after the remaining calls."""
        self._ends_s = monotonic() + LAST_S
        self._signal.set()

    def join(self, ends_s: float) -> None:
        """Wait for the thread to stop, at most until `ends_s` on the monotonic clock."""
        if self._thread.is_alive() and threading.current_thread() is not self._thread:
            self._thread.join(max(0, ends_s - monotonic()))

    def _main(self) -> None:
        pid = os.getpid()
        while pid == os.getpid():  # unlike a thread, a greenlet survives in a forked child
            self._signal = new_signal()
            is_closed = self._ends_s is not None
            while self._jobs:
                if self._ends_s is not None and monotonic() > self._ends_s:
                    if self._warn is not None:
                        log("warning", "on_event is too slow: its last events are dropped")
                    return
                self._run(self._jobs[0])
                self._jobs.popleft()
            if is_closed:
                return
            self._signal.wait(None)

    @staticmethod
    def _run(job: Callable[[], None]) -> None:
        try:
            job()
        except (SystemExit, KeyboardInterrupt, MemoryError) as error:
            # These would silence all later calls.
            log("error", f"a hook or a log handler raised {error!r}")
