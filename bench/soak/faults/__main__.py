"""Kills, stops, freezes, cuts off, slows and replaces nodes, while clients use every ticket kind.

The test fails if a key has too many holders, a token falls, a waiter loses its place, a call fails,
a node crashes, or the nodes' checksums differ. It also fails if a fault or a kind of grant never
happened, or if a program never led. It needs root, `ip` and `nft`. The variable TICKETINGD names
the build of ticketingd; without it, a release build is made.
"""

import argparse
import asyncio
import json
import logging
import os
import random
import shutil
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import asdict
from datetime import UTC, datetime
from itertools import cycle
from pathlib import Path

from ticketing_conformance.cluster import network
from ticketing_conformance.cluster.history import FAULTS_SHOWN

from bench.measure import release_build
from bench.soak.faults import checks
from bench.soak.faults.clients import KINDS, POLL_S, Clients
from bench.soak.faults.nodes import (
    CRASH_TEXTS,
    FAULTS,
    REPLACED,
    SECRET,
    SLOW_LINKS,
    STAYS_UP,
    Nodes,
    leader_of,
)

RESULTS = Path(__file__).resolve().parents[2] / "results"
TICKETINGD, PYTHON = "ticketingd", "ticketing-server"
PROGRAMS = {"native": (TICKETINGD,), "python": (PYTHON,), "mixed": (TICKETINGD, PYTHON)}
#: A brief fault ends at a random moment around the election. Others last until they are noticed.
LEADER, FOLLOWER, BRIEFLY = "the leader", "a follower", "the leader, briefly"
#: The limit for one round. It detects only hangs, so that a busy host can't fail the test.
PATIENCE_S = 300.0
GRANTS_PER_STEP = 20


def schedule(draw: random.Random) -> Iterator[tuple[str, str]]:
    """Yield faults with their targets. Every fault hits one target before the next has its turn."""
    for target in cycle((LEADER, FOLLOWER, BRIEFLY)):
        for fault in draw.sample(FAULTS, len(FAULTS)):
            yield fault, target


def expected(programs: tuple[str, ...]) -> list[str]:
    """Return the events without which a run proves too little."""
    return [
        *(f"{fault}: {LEADER}" for fault in FAULTS),
        *(f"grants: {kind.name}" for kind in KINDS),
        *(f"leaders: {program}" for program in programs),
    ]


class Soak:
    """Runs one round after another. Each has a fault, a queue, and a comparison of checksums."""

    def __init__(
        self, record: checks.Record, nodes: Nodes, clients: Clients, draw: random.Random
    ) -> None:
        self._record, self._nodes, self._clients, self._draw = record, nodes, clients, draw

    async def run(self, seconds: float, is_enough: Callable[[], bool]) -> None:
        """Begin rounds until they are enough, the time is over, or one shows a violation."""
        nodes, record = self._nodes, self._record
        async with self._clients.working(nodes.cluster.url, SECRET, PATIENCE_S):
            ends = time.monotonic() + seconds
            for fault, target in schedule(self._draw):
                async with asyncio.timeout(PATIENCE_S):
                    await self._round(fault, target)
                # The next fault could delete the directory that shows the cause.
                if len(set(record.checksums[-1][1])) > 1 or is_enough():
                    break
                if time.monotonic() > ends:
                    _say(f"the {seconds / 60:g} minutes are over")
                    break
        async with asyncio.timeout(PATIENCE_S):
            await nodes.compare()

    async def _round(self, fault: str, target: str) -> None:
        nodes, events = self._nodes, self._record.events
        async with self._clients.queue():
            await self._grants()
            pages = await nodes.whole()
            leader = leader_of(pages)
            assert leader is not None
            victims = self._victims(leader, fault, target)
            plan = (f"slot {slot} ({nodes.programs[slot]}) {it}" for slot, it in victims.items())
            number = len(self._record.queues) + 1
            _say(f"round {number}, slot {leader} leads: {', '.join(plan)}")
            for slot, each in victims.items():
                await asyncio.to_thread(nodes.hurt, slot, each)
            if target != BRIEFLY:
                await nodes.without([slot for slot, it in victims.items() if it not in STAYS_UP])
                await self._clients.all_are_served()
                await self._grants()
            await asyncio.sleep(self._draw.uniform(0, 1.5))
            for slot, each in victims.items():
                await asyncio.to_thread(nodes.heal, slot, each)
            pages = await nodes.whole()
        for place, (slot, each) in enumerate(victims.items()):
            events[f"{each}: {'a second node' if place else target}"] += 1
            if each == REPLACED and pages[slot]["snapshot_index"]:
                events[f"{each}: with a snapshot"] += 1
        self._clients.may_ask.clear()
        await nodes.compare()
        self._clients.may_ask.set()

    def _victims(self, leader: int, fault: str, target: str) -> dict[int, str]:
        """Choose the slots and their faults. A majority always stays unharmed."""
        followers = [slot for slot in self._nodes.cluster.slots if slot != leader]
        first, second = self._draw.sample(followers, 2)
        victims = {first if target == FOLLOWER else leader: fault}
        if len(followers) >= 4 and self._draw.random() < 0.5:
            # On slow links, no relay is ready in time, so the clients must reach every node.
            left_out = STAYS_UP if fault == SLOW_LINKS else (SLOW_LINKS,)
            others = [each for each in FAULTS if each not in (REPLACED, *left_out)]
            victims[second] = self._draw.choice(others)
        return victims

    async def _grants(self) -> None:
        """Wait until the workers have used some more tickets."""
        goal = len(self._record.grants) + GRANTS_PER_STEP
        while len(self._record.grants) < goal:
            self._nodes.check_alive()
            await asyncio.sleep(POLL_S)


def _say(text: str) -> None:
    print(f"{datetime.now(UTC):%H:%M:%S} {text}", flush=True)


def _read_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench.soak.faults", description=__doc__)
    parser.add_argument("--nodes", choices=PROGRAMS, default="native", help="the programs (native)")
    parser.add_argument("--slots", type=int, choices=(3, 5), default=3, help="how many nodes (3)")
    parser.add_argument("--minutes", type=float, default=30, help="how long (30)")
    parser.add_argument(
        "--shortest",
        action="store_true",
        help="end as soon as every fault has hit the leader, and all else that a run needs has"
        " happened; --minutes is then the limit",
    )
    parser.add_argument("--rate", type=float, default=50, help="most grants per second (50)")
    parser.add_argument("--seed", type=int, help="selects the order of the faults (random)")
    chosen = parser.parse_args()
    if not (chosen.minutes > 0 and chosen.rate >= 1):
        parser.error("--minutes must be greater than 0, and --rate at least 1")
    if reason := network.missing():
        parser.error(f"nodes can't be cut off here: {reason}")
    return chosen


def _save(folder: Path, record: checks.Record, nodes: Nodes, *, with_data: bool) -> None:
    history = asdict(record) | {"events": record.events}
    (folder / "history.json").write_text(json.dumps(history), encoding="utf-8")
    for slot in nodes.cluster.slots:
        server, directory = nodes.cluster.server(slot), nodes.cluster.directory(slot)
        server.kill()
        (folder / f"slot{slot}.log").write_text(server.log, encoding="utf-8")
        if with_data and directory.exists():
            shutil.copytree(directory, folder / directory.name)


def main() -> int:
    """Run the soak and print its report. Return 1 if it found a problem."""
    chosen = _read_arguments()
    logging.basicConfig(level=logging.ERROR)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    seed = random.randrange(1 << 32) if chosen.seed is None else chosen.seed
    programs = PROGRAMS[chosen.nodes]
    commands = {name: (release_build.program(),) if name == TICKETINGD else () for name in programs}
    folder = RESULTS / f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}-faults-{chosen.nodes}-{seed}"
    _say(f"{chosen.slots} {chosen.nodes} nodes, seed {seed}")
    record, draw = checks.Record(), random.Random(seed)

    def is_enough() -> bool:
        return chosen.shortest and not checks.missing(record, expected(programs))

    before = os.times()
    folder.mkdir(parents=True)
    nodes = Nodes(record, commands, chosen.slots, draw, folder)
    with closing(nodes.cluster), nodes.slow_links:
        soak = Soak(record, nodes, Clients(record, chosen.rate, random.Random(seed + 1)), draw)
        try:
            asyncio.run(soak.run(chosen.minutes * 60, is_enough))
        except Exception, KeyboardInterrupt:
            # The traceback of a timeout shows what the round was waiting for.
            states = json.dumps(nodes.pages(nodes.cluster.slots))
            record.errors.append(f"the run ended early:\n{traceback.format_exc()}nodes: {states}")
        for slot in nodes.cluster.slots:
            log = nodes.cluster.server(slot).log
            record.errors += [f"slot {slot} logged `{text}`" for text in CRASH_TEXTS if text in log]
        found = checks.problems(record, expected(programs))
        _save(folder, record, nodes, with_data=bool(found))
    after = os.times()
    seconds = after.elapsed - before.elapsed
    for name, count in sorted(record.counts().items()):
        print(f"{count:9,}  {name}")
    print(f"{seconds:.0f} s, {(sum(after[:4]) - sum(before[:4])) / seconds:.0%} of a core")
    print(*found[:FAULTS_SHOWN], f"the history and the logs are in {folder}", sep="\n")
    print(f"FAILED: {len(found)} problems" if found else "passed")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
