"""Shows that clients keep their places in a queue when the cluster leader is killed.

Three nodes run locally, and six clients queue for one key. Every few seconds, the demo kills the
leader. The exit code is 0 if only one client at a time held the key, the clients acquired it in
queue order, and each token was higher than the one before.
"""

import argparse
import asyncio
import logging
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import ticketing
from ticketing_conformance.cluster.history import TOKEN_FLOOR_SHIFT, Mark
from ticketing_conformance.cluster.nodes import NATIVE, PYTHON, Cluster, Plan, now_ns

from tools.builds.ticketingd_build import ticketingd_path
from tools.demo.recording import Line, picture

NAMES = ("anna", "ben", "carla", "david", "emma", "felix")
SERVERS = {PYTHON: "ticketing-server", NATIVE: "ticketingd"}
KEY = "printer"
SECRET = "the-secret-of-the-demo"
HOLD_S = 0.35
FIRST_KILL_S = 3.0
KILL_EVERY_S = 5.0
DOWN_S = 1.5
"""How long a killed node stays down."""
FOLLOW_S = 0.05
TITLE = "Clients queue for one key while the leader of three nodes is killed"
EVENT = "---"
"""The prefix for output lines that report node events."""


@dataclass
class Queue:
    """Tracks the queue as the clients see it, prints each grant, and records violations."""

    say: Callable[[str], None]
    waiting: list[str] = field(default_factory=list)
    holder: str = ""
    granted: list[tuple[str, int]] = field(default_factory=list)
    faults: list[str] = field(default_factory=list)
    lead: str = ""
    killed: Mark | None = None

    def joined(self, name: str) -> None:
        """Record that a client is about to queue for the key."""
        self.waiting.append(name)

    def took(self, name: str, token: int) -> None:
        """Record that a client acquired the key, and check that the client was next in line."""
        if self.holder:
            self.faults.append(f"{name} and {self.holder} hold the key at the same time")
        if self.granted and token <= self.granted[-1][1]:
            self.faults.append(f"token {token} of {name} is not higher than the previous token")
        if self.waiting[0] != name:
            self.faults.append(f"{name} passed {self.waiting[0]}")
        self.waiting.remove(name)
        self.holder = name
        self.granted.append((name, token))
        row = " ".join(f"{one:<6}" for one in self.waiting).rstrip()
        self.say(f"{self.lead:<7} {name:<6} token {token}   waiting: {row}")
        # The failover is complete when the new leader grants its first ticket. Ignore tokens below
        # this threshold, because they were issued by the leader that was killed.
        if self.killed is not None and token >= self.killed.unix_ms << TOKEN_FLOOR_SHIFT:
            gap_s = (now_ns() - self.killed.at_ns) / 1e9
            self.say(f"{EVENT} that was {gap_s:.2f} s after the kill")
            self.killed = None

    def gave_back(self) -> None:
        """Record that the holder is about to release the key."""
        self.holder = ""


async def customer(name: str, url: str, queue: Queue) -> None:
    """Repeatedly acquire the key, hold it briefly and release it."""
    async with ticketing.connect(url, secret=SECRET, name=name, connect_for=30) as client:
        while True:
            queue.joined(name)
            async with client.acquire(KEY, lease=30) as ticket:
                queue.took(name, ticket.token)
                await asyncio.sleep(HOLD_S)
                queue.gave_back()


class Keeper:
    """Repeatedly kills the cluster leader.

    `Cluster` methods block, so they are called on a separate thread.
    """

    def __init__(self, cluster: Cluster, queue: Queue) -> None:
        self._cluster = cluster
        self._queue = queue
        self._thread = ThreadPoolExecutor(1)
        self.kills = 0

    async def _do(self, call: Callable[[], int | None]) -> int | None:
        return await asyncio.get_running_loop().run_in_executor(self._thread, call)

    async def run(self) -> None:
        """Kill the leader every few seconds, and restart each killed node a little later."""
        queue, cluster = self._queue, self._cluster
        await asyncio.sleep(FIRST_KILL_S)
        while True:
            dead = await self._do(cluster.leader)
            assert dead is not None
            await self._do(partial(cluster.kill, dead))
            queue.killed = cluster.marks[-1]
            self.kills += 1
            queue.say(f"{EVENT} node {dead}, the leader, is killed (kill -9)")
            queue.lead = "no one"
            began_s = time.monotonic()
            new = await self._do(cluster.leader)
            queue.lead = f"node {new}"
            queue.say(f"{EVENT} node {new} takes the lead")
            await asyncio.sleep(max(0, DOWN_S - (time.monotonic() - began_s)))
            await self._do(partial(cluster.again, dead))
            queue.say(f"{EVENT} node {dead} is started again, and follows")
            await self._do(cluster.wait_whole)
            await asyncio.sleep(max(0, KILL_EVERY_S - (time.monotonic() - began_s)))

    def close(self) -> None:
        """Wait for the worker thread to finish its current cluster operation."""
        self._thread.shutdown(cancel_futures=True)


async def show(cluster: Cluster, seconds: float, lines: list[Line]) -> int:
    """Run the demo for `seconds`, append its output to `lines`, and return the exit code."""
    began_s = time.monotonic()

    def say(text: str) -> None:
        at_s = time.monotonic() - began_s
        lines.append(Line(at_s, f"{at_s:5.1f} s  {text}", event=text.startswith(EVENT)))
        print(lines[-1].text, flush=True)

    queue = Queue(say)
    queue.lead = f"node {cluster.leader()}"
    keeper = Keeper(cluster, queue)
    tasks = [asyncio.create_task(keeper.run())]
    for name in NAMES:
        tasks.append(asyncio.create_task(customer(name, cluster.url, queue)))
        await asyncio.sleep(FOLLOW_S)
    done, _ = await asyncio.wait(tasks, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    keeper.close()
    for task in done:
        task.result()  # a task only ends if it fails, and `result` raises the error
    for fault in queue.faults:
        print(f"FAILED: {fault}")
    count = len(queue.granted)
    verdict = "FAILED" if queue.faults or not count else "nobody was passed, and tokens rose"
    print(f"\n{count} tickets to {len(NAMES)} clients over {keeper.kills} kills: {verdict}")
    return 1 if queue.faults or not count or not keeper.kills else 0


def main() -> int:
    """Start the nodes, run the demo, and stop the nodes."""
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0] if __doc__ else None)
    parser.add_argument(
        "--seconds", type=float, default=30, help="how long the demo runs (default 30)"
    )
    parser.add_argument(
        "--picture", type=Path, metavar="FILE", help="record the demo as an animated SVG"
    )
    parser.add_argument(
        "--node",
        choices=SERVERS,
        default=PYTHON,
        help="the server that the nodes run: ticketing-server, or ticketingd, which needs Rust"
        " (default python)",
    )
    options = parser.parse_args()
    logging.basicConfig(level=logging.ERROR)
    program = (ticketingd_path(),) if options.node == NATIVE else ()
    print(f"starting three nodes of {SERVERS[options.node]} …", flush=True)
    cluster = Cluster(Plan(environment={"TICKETING_SECRET": SECRET}, program=program))
    try:
        cluster.wait_whole()
        print(f"clients connect to {cluster.url}\n", flush=True)
        lines: list[Line] = []
        code = asyncio.run(show(cluster, options.seconds, lines))
        if options.picture is not None and code == 0:
            options.picture.write_text(picture(lines, TITLE), encoding="utf-8")
        return code
    except KeyboardInterrupt:
        return 130
    finally:
        cluster.close()


if __name__ == "__main__":
    sys.exit(main())
