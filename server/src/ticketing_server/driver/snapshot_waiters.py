"""Tracks the callers that wait for a snapshot, such as a backup."""

import asyncio


class SnapshotWaiters:
    """The pending snapshot requests. Each has the log index that its snapshot must cover."""

    def __init__(self) -> None:
        self._waiters: list[tuple[int, asyncio.Future[bytes]]] = []

    def __bool__(self) -> bool:
        return bool(self._waiters)

    def add(self, index: int) -> asyncio.Future[bytes]:
        """Return a future for a snapshot file that covers the entry at `index`."""
        waiter: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._waiters.append((index, waiter))
        return waiter

    def settle(self, result: bytes | Exception, index: int = 0) -> None:
        """Deliver a snapshot or an error to the callers waiting for a snapshot.

        A caller receives the snapshot only if it includes the log entry that the caller asked for.
        An error is delivered to every caller.
        """
        waiters, self._waiters = self._waiters, []
        for wanted, waiter in waiters:
            if waiter.done():
                continue
            if isinstance(result, Exception):
                waiter.set_exception(result)
            elif index >= wanted:
                waiter.set_result(result)
            else:
                self._waiters.append((wanted, waiter))
