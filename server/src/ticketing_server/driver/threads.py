"""Starts threads for what may block, and does without them at a limit on processes."""

import asyncio
import os
from collections.abc import Callable
from concurrent.futures import Future
from threading import Event, Thread

NO_THREAD = (
    "no thread can be started: raise TasksMax (ulimit -u), or the container's limit on processes"
)
REFUSED = "can't start new thread"
"""The text of Python's RuntimeError."""


def try_start(name: str, work: Callable[[], object], *, daemon: bool = True) -> Thread | None:
    """Start a thread. Return None if the system refuses it."""
    thread = Thread(target=work, name=name, daemon=daemon)
    try:
        thread.start()
    except RuntimeError:
        return None
    return thread


def can_start_threads(count: int) -> bool:
    """Return whether this many more threads can run at once."""
    done = Event()
    started = [thread for _ in range(count) if (thread := try_start("trial", done.wait))]
    done.set()
    for thread in started:
        thread.join()
        # Linux counts a thread for a moment after Python has seen it end.
        while os.path.exists(f"/proc/self/task/{thread.native_id}"):
            os.sched_yield()
    return len(started) == count


def try_in_thread[T](name: str, work: Callable[[], T]) -> asyncio.Future[T] | None:
    """Call a function on a new thread. Return None if the system refuses the thread."""
    result: Future[T] = Future()
    result.set_running_or_notify_cancel()

    def run() -> None:
        try:
            result.set_result(work())
        except BaseException as error:
            result.set_exception(error)

    return None if try_start(name, run, daemon=False) is None else asyncio.wrap_future(result)


async def in_thread[T](name: str, work: Callable[[], T]) -> T:
    """Call a function on a new thread, or on the event loop if the system refuses the thread."""
    result = try_in_thread(name, work)
    return work() if result is None else await result
