"""Runs clients that acquire and release tickets until stdin is closed.

The process prints `ready` when all clients are connected. It writes a history of the clients'
tickets to a file. The secret is read from the TICKETING_SECRET environment variable.
"""

import argparse
import asyncio
import logging
import random
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO

import ticketing

from ticketing_conformance.cluster.history import Failure, Holding, to_line

CLOSE_SECONDS = 5.0


@dataclass(frozen=True)
class Manner:
    """Workload settings that control how the workers acquire and hold tickets."""

    keys: int
    lease_s: float
    hold_s: float
    """The maximum time a worker holds a ticket."""
    rest_s: float
    """The maximum time a worker pauses before acquiring its next ticket."""
    sets: float
    """The fraction (0 to 1) of acquire requests that ask for a set of two keys."""
    tries: float
    """The fraction (0 to 1) of acquire requests that don't wait if the key is held."""


def now_ns() -> int:
    """Return the current time in nanoseconds, for use as a timestamp in the history file."""
    return round(ticketing.monotonic() * 1e9)


class Worker:
    """Acquires, holds and releases tickets, and records when each one was in use."""

    def __init__(
        self, name: str, client: ticketing.Client, manner: Manner, seed: str, out: TextIO
    ) -> None:
        self._name = name
        self._client = client
        self._manner = manner
        self._random = random.Random(seed)
        self._out = out

    async def run(self) -> None:
        """Run until the task is cancelled."""
        while True:
            await asyncio.sleep(self._random.uniform(0, self._manner.rest_s))
            ticket = await self._acquire()
            if ticket is not None:
                await self._use(ticket)

    async def _acquire(self) -> ticketing.Ticket | None:
        manner, draw = self._manner, self._random
        names = [f"load-{number}" for number in range(manner.keys)]
        wait = 0 if draw.random() < manner.tries else ticketing.FOREVER
        try:
            is_set = manner.keys > 1 and draw.random() < manner.sets
            keys = draw.sample(names, 2 if is_set else 1)
            return await self._client.acquire_set(
                keys, lease=manner.lease_s, auto_extend=False, wait_timeout=wait
            )
        except ticketing.HeldError:
            return None
        except ticketing.LostError:
            return None  # the ticket arrived too late to be used, and was released
        except ticketing.TicketingError as error:
            self._failed("acquire", error)
            await asyncio.sleep(0.05)
            return None

    async def _use(self, ticket: ticketing.Ticket) -> None:
        began_ns = now_ns()
        until_ns = round(ticket.expires_at * 1e9)
        await asyncio.sleep(self._random.uniform(0, self._manner.hold_s))
        reason = ticket.lost_reason
        # The worker stops relying on its ticket here, whether or not the release succeeds.
        ended_ns = min(now_ns(), until_ns)
        lost, was_released = "", False
        if reason is None:
            try:
                await ticket.release()
                was_released = True
            except ticketing.LostError:
                reason = ticket.lost_reason or ticketing.LostReason.NOT_HELD
            except ticketing.TicketingError as error:
                self._failed("release", error)
        if reason is not None and now_ns() < until_ns:
            lost = reason.value
        if ended_ns > began_ns:
            holding = Holding(
                who=self._name,
                keys=tuple(str(key) for key in ticket.keys),
                token=ticket.token,
                began_ns=began_ns,
                ended_ns=ended_ns,
                lost=lost,
                was_released=was_released,
            )
            self._out.write(f"{to_line(holding)}\n")

    def _failed(self, call: str, error: ticketing.TicketingError) -> None:
        failure = Failure(self._name, call, f"{error.kind}: {error}", now_ns())
        self._out.write(f"{to_line(failure)}\n")


async def wait_for_end_of_stdin() -> None:
    """Wait until stdin is closed."""
    reader = asyncio.StreamReader()
    loop = asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    await reader.read()


async def load(options: argparse.Namespace) -> None:
    """Connect the clients, run the workers until stdin is closed, and close the clients."""
    manner = Manner(
        options.keys,
        options.lease_ms / 1000,
        options.hold_ms / 1000,
        options.rest_ms / 1000,
        options.sets / 100,
        options.tries / 100,
    )
    with Path(options.history).open("w", encoding="utf-8", buffering=1) as out:
        clients = [
            ticketing.connect(
                options.url,
                name=f"load-{number}",
                connect_for=30,
                reply_timeout=options.reply_ms / 1000,
            )
            for number in range(options.clients)
        ]
        for client in clients:
            await client
        tasks = [
            asyncio.create_task(
                Worker(f"load-{c}.{w}", client, manner, f"{options.seed}.{c}.{w}", out).run()
            )
            for c, client in enumerate(clients)
            for w in range(options.workers)
        ]
        print("ready", flush=True)
        ending = asyncio.create_task(wait_for_end_of_stdin())
        done, _ = await asyncio.wait([ending, *tasks], return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for client in clients:
            with suppress(TimeoutError, ticketing.TicketingError):
                await asyncio.wait_for(client.close(), CLOSE_SECONDS)
        for task in done - {ending}:
            task.result()  # a worker only ends if it fails, and `result` raises the error


def parser() -> argparse.ArgumentParser:
    """Return the command-line parser."""
    found = argparse.ArgumentParser(prog="ticketing_conformance.cluster.load", description=__doc__)
    found.add_argument("--url", required=True)
    found.add_argument("--history", required=True, help="the file to write")
    for name, default in (
        ("clients", 4),
        ("workers", 8),
        ("keys", 8),
        ("lease-ms", 10_000),
        ("hold-ms", 10),
        ("rest-ms", 10),
        ("reply-ms", 10_000),
        ("sets", 20),
        ("tries", 10),
        ("seed", 1),
    ):
        found.add_argument(f"--{name}", type=int, default=default, help=f"default {default}")
    return found


if __name__ == "__main__":
    logging.basicConfig(level=logging.ERROR)
    asyncio.run(load(parser().parse_args()))
