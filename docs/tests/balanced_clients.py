"""Runs clients with default settings on the client host, for the tests of load balancers.

`new` starts clients one after another. `failover` holds keys and queues for another, creates the
file `ready`, and waits for a new leader. `jobs` starts clients until the file `stop` exists.
Each prints its result as JSON, and fails if a client fails or loses a ticket.
"""

import asyncio
import json
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import ticketing
from ticketing_conformance.time_scale import TIME_SCALE

CLIENTS = 20
WAIT_S = 90 * TIME_SCALE


async def job(number: int, connect_for: float = 0) -> int:
    async with (
        ticketing.connect(connect_for=connect_for) as client,
        client.acquire(f"job/{number}") as ticket,
    ):
        return ticket.token


async def new() -> list[int]:
    """Return the clients' tokens."""
    return [await job(number) for number in range(CLIENTS)]


async def jobs() -> list[int]:
    """Return the jobs' tokens."""
    started: list[asyncio.Task[int]] = []
    while not Path("stop").exists():
        started.append(asyncio.create_task(job(len(started), connect_for=10)))
        await asyncio.sleep(0.1)
    return await asyncio.gather(*started)


async def failover() -> list[int]:
    """Return the waiters' places in the queue, in the order of their grants."""
    order: list[int] = []

    async def connect() -> tuple[ticketing.Client, asyncio.Event]:
        """Return a client, and an event that is set when it has connected again."""
        kinds, has_returned = [], asyncio.Event()

        def note(event: ticketing.Event) -> None:
            kinds.append(event.kind)
            if kinds.count("connected") > 1:
                has_returned.set()

        return await clients.enter_async_context(ticketing.connect(on_event=note)), has_returned

    async def wait(client: ticketing.Client, place: int) -> None:
        async with client.acquire("queue"):
            order.append(place)

    async def outlast(ticket: ticketing.Ticket, has_returned: asyncio.Event) -> None:
        await has_returned.wait()
        await ticket.extend()
        await ticket.release()

    async with AsyncExitStack() as clients, asyncio.TaskGroup() as tasks:
        # The queue moves as soon as its holder is back, so a late waiter could be overtaken.
        for key in ("queue", *(f"held/{number}" for number in range(CLIENTS))):
            holder, has_returned = await connect()
            tasks.create_task(outlast(await holder.acquire(key), has_returned))
        for place in range(CLIENTS):
            waiter, _ = await connect()
            tasks.create_task(wait(waiter, place))
            while (await holder.inspect("queue")).waiter_count <= place:
                await asyncio.sleep(0.01)
        Path("ready").touch()
        await has_returned.wait()
        # New clients arrive while the old leader is still gone.
        await asyncio.gather(*map(job, range(CLIENTS)))
    return order


if __name__ == "__main__":
    scenario = {"new": new, "jobs": jobs, "failover": failover}[sys.argv[1]]
    print(json.dumps(asyncio.run(asyncio.wait_for(scenario(), WAIT_S))))
