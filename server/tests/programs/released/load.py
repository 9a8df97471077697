"""Keeps a cluster busy while its nodes are replaced."""

import asyncio

import ticketing

LEASE_S = 3_600


class Load:
    """Clients that take turns with one key, and check that they do."""

    def __init__(self) -> None:
        self.tokens = [0]
        self.is_held = False
        self.tasks: list[asyncio.Task[None]] = []
        self.pause = asyncio.Lock()

    async def work(self, client: ticketing.Client) -> None:
        while True:
            async with self.pause:
                pass
            async with client.acquire("turns", lease=LEASE_S) as ticket:
                assert not self.is_held
                assert ticket.token > self.tokens[-1]
                self.is_held = True
                self.tokens.append(ticket.token)
                await asyncio.sleep(0.01)
                self.is_held = False

    async def goes_on(self) -> None:
        goal = len(self.tokens) + 10
        while len(self.tokens) < goal:
            done, _ = await asyncio.wait(self.tasks, timeout=0.05)
            assert not done, [task.exception() for task in done]
