"""Runs long queries incrementally, so that they don't block the event loop."""

import asyncio
from collections.abc import Iterator


class Walker:
    """Runs long queries one at a time, in small steps.

    After each step, it pauses for as long as the step took, so that half of the server's time
    remains available for client requests.
    """

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def finish[T](self, walk: Iterator[T | None]) -> T:
        """Run an incremental query to completion, and return its result.

        `walk` yields None after each intermediate step, and yields the result after the last step.
        """
        loop = asyncio.get_running_loop()
        async with self._lock:
            begun_s = loop.time()
            for result in walk:
                if result is not None:
                    return result
                await asyncio.sleep(loop.time() - begun_s)
                begun_s = loop.time()
        raise AssertionError("the query ended without a result")
