"""Notices when `asyncio.gather` fails, and so discards a result that the program never receives.

No public API tells whether anybody can read a task's result, so this module reads private
attributes of asyncio. If they are missing or differ, it does nothing.
"""

import asyncio
import inspect
from collections.abc import Callable
from types import FunctionType
from typing import Any

_WAIT_FOR_CODE = getattr(asyncio.wait_for, "__code__", None)  # a program may have patched it


def call_if_discarded(kind: type, callback: Callable[[], None]) -> None:
    """Arrange for `callback` to run if a failed `gather` discards the current task's result.

    This applies only if `gather` created the task, for an awaitable of the type `kind`. The program
    can read the result of its own task, and its own coroutine may already have used the result.
    """
    task = asyncio.current_task()
    # `gather` clears this flag on the tasks that it creates, because its caller can't reach them.
    if task is None or getattr(task, "_log_destroy_pending", True):
        return

    def on_done(gathering: asyncio.Future[Any]) -> None:
        # `exception()` would keep asyncio from logging a failure that nobody awaits.
        if gathering.cancelled() or getattr(gathering, "_exception", None) is not None:
            callback()

    if isinstance(_awaitable_of(task), kind) and (gathering := _gathering_of(task)) is not None:
        gathering.add_done_callback(on_done)


def _awaitable_of(task: asyncio.Task[Any]) -> object:
    """Return what the task runs, looking through `wait_for`, which only passes the result on."""
    coroutine = task.get_coro()
    if inspect.iscoroutine(coroutine) and coroutine.cr_code is _WAIT_FOR_CODE:
        return inspect.getcoroutinelocals(coroutine).get("fut")
    return coroutine


def _gathering_of(task: asyncio.Task[Any]) -> asyncio.Future[Any] | None:
    """Return the future that `gather` returned, unless something else also waits for the task."""
    match getattr(task, "_callbacks", None):
        case [(FunctionType(__qualname__="gather.<locals>._done_callback") as callback, _)]:
            # `inspect.getclosurevars` would disassemble the function for each ticket.
            cells = zip(callback.__code__.co_freevars, callback.__closure__ or (), strict=True)
            return next((cell.cell_contents for name, cell in cells if name == "outer"), None)
    return None
