"""Runs test clients on a background thread, where they hold or wait for keys."""

import asyncio
import threading
from collections.abc import Iterator, Mapping
from contextlib import AsyncExitStack, contextmanager
from typing import Any

import ticketing
from ticketing_conformance.polling import WAIT_S

_PART = 500
"""The number of requests to send per batch."""


@contextmanager
def locks_in_use(
    url: str, held: Mapping[str, str], waiting: list[tuple[str, str]], lease_s: float = 3_600
) -> Iterator[None]:
    """Have clients hold some keys and wait for other keys during a `with` block.

    `held` maps keys to the names of their holders. `waiting` lists (client name, key) pairs in
    request order.
    """
    loop = asyncio.new_event_loop()
    filled, stop = threading.Event(), asyncio.Event()
    failures: list[BaseException] = []

    async def use() -> None:
        async with AsyncExitStack() as stack:
            names = {*held.values(), *(name for name, _ in waiting)}
            clients: dict[str, Any] = {
                name: await stack.enter_async_context(ticketing.connect(url, name=name))
                for name in sorted(names)
            }
            wanted = list(held.items())
            tickets: list[Any] = []  # Clients don't renew unreferenced tickets.
            for begin in range(0, len(wanted), _PART):
                part = wanted[begin : begin + _PART]
                tickets += await asyncio.gather(
                    *(clients[name].acquire(key, lease=lease_s) for key, name in part)
                )
            tasks = [asyncio.create_task(clients[name].acquire(key)) for name, key in waiting]
            # Each client's requests are handled in order, so a reply to the request below proves
            # that the server has queued all of that client's waiters.
            for name, client in clients.items():
                await (await client.acquire(f"{name} is done", lease=lease_s)).release()
            filled.set()
            await stop.wait()
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def run() -> None:
        try:
            loop.run_until_complete(use())
        except BaseException as error:
            failures.append(error)
            filled.set()
        loop.close()

    thread = threading.Thread(target=run, name="locks in use", daemon=True)
    thread.start()
    try:
        assert filled.wait(2 * WAIT_S), "the clients did not get their keys"
        assert not failures, failures
        yield
    finally:
        if thread.is_alive():
            loop.call_soon_threadsafe(stop.set)
        thread.join(2 * WAIT_S)
