"""Cancels an `async with` block whose ticket is lost."""

import asyncio
import weakref
from typing import Any

from ticketing._host.log import log


class Scope:
    """Cancels the task that entered a block, and warns if that is not the task that runs it.

    An exit stack or an async generator can keep a block open while that task is elsewhere, or has
    ended. Asyncio can't tell which tasks depend on the block then.
    """

    __slots__ = ("_cancelled", "_cancelling", "_is_open", "_loss", "_task")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        task = asyncio.current_task(loop)
        # Use a weak reference to the task. Otherwise, the core would keep the task and its ticket
        # alive through this object.
        self._task = None if task is None else weakref.ref(task)
        self._cancelling = 0 if task is None else task.cancelling()
        self._cancelled: asyncio.Task[Any] | None = None
        self._is_open = True

    def interrupt(self, loss: str) -> None:
        """Cancel the block, unless it has ended. `loss` says which ticket is lost."""
        if not self._is_open:
            return
        task = self._task and self._task()
        if task and task.cancel("the ticket is lost"):
            self._cancelled, self._loss = task, loss
            task.add_done_callback(self._explain)
        else:
            log(
                "warning",
                f"{loss}, but the task that entered its block has ended, so the block can't be"
                " cancelled; enter the block in the task that does the work",
            )

    def leave(self, exc: BaseException | None) -> bool:
        """End the block, and return whether `exc` is the cancellation that the loss caused."""
        self._is_open = False
        task = self._cancelled
        if task is None:
            return False
        task.remove_done_callback(self._explain)
        if isinstance(exc, GeneratorExit) or asyncio.current_task(task.get_loop()) is not task:
            self._explain(task)
        others_cancel_too = task.uncancel() > self._cancelling
        return isinstance(exc, asyncio.CancelledError) and not (others_cancel_too or task.done())

    def _explain(self, task: asyncio.Task[Any]) -> None:
        if self._cancelled is not None:
            self._cancelled = None
            log(
                "warning",
                f"{self._loss}, and task {task.get_name()!r} was cancelled without a LostError: it"
                " had entered the ticket's block, but was running outside it, as when an async"
                " generator yields in the block; no other task is cancelled",
            )
