"""The nodes of a soak with faults: which program each one runs, and how it fails and returns."""

import asyncio
import json
import random
import urllib.request
from collections.abc import Callable, Collection, Mapping
from contextlib import ExitStack
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

from ticketing_conformance.cluster.nodes import CLIENT_PORT, Cluster, Plan
from ticketing_server.testing import ServerBroken

from bench.measure.slow_links import slow_links
from bench.soak.faults.checks import Record

SECRET = "the-secret-of-one-soak-test-and-of-no-other-use"
KILLED, STOPPED, FROZEN, REPLACED = "killed", "stopped", "frozen", "replaced"
CUT_OFF, CUT_FROM_PEERS = "cut off", "cut off from its peers"
CUT_FROM_CLIENTS, CUT_FROM_HALF = "cut off from its clients", "cut off from half of its clients"
SLOW_LINKS = "on slow links, like all nodes"
STAYS_UP = (CUT_FROM_CLIENTS, CUT_FROM_HALF, SLOW_LINKS)
"""The faults during which a node stays in the cluster."""
FAULTS = (KILLED, STOPPED, FROZEN, CUT_OFF, CUT_FROM_PEERS, REPLACED, *STAYS_UP)
POLL_S = 0.25
#: What both programs print if a thread or a task fails, even if the process survives.
CRASH_TEXTS = ("panicked at", "Traceback (most recent call last)")

type Pages = Mapping[int, Mapping[str, Any]]
"""The part `node` of each slot's /status."""


class Nodes:
    """A cluster in network namespaces. If there are two programs, it always runs both."""

    def __init__(
        self,
        record: Record,
        commands: Mapping[str, tuple[str, ...]],
        slots: int,
        draw: random.Random,
        folder: Path,
    ) -> None:
        """Start the nodes. `commands` has each program's name and its `Plan.program`."""
        self._record, self._commands, self._draw = record, commands, draw
        names = list(commands)
        self.programs = [names[slot % len(names)] for slot in range(slots)]
        self.slow_links = ExitStack()
        self._terms: set[int] = set()
        self._http = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        token_file = folder / "http-token"
        token_file.touch(0o600)
        token_file.write_text(SECRET[::-1], encoding="ascii")
        plan = Plan(
            slots,
            # On a busy host, a client may be away for longer than the default allows.
            flags=("--reattach-grace=1h", f"--http-token-file={token_file}"),
            environment={"TICKETING_SECRET": SECRET},
            network=True,
            program_of={slot: commands[name] for slot, name in enumerate(self.programs)},
        )
        self.cluster = Cluster(plan)

    def hurt(self, slot: int, fault: str) -> None:
        """Begin a fault."""
        cluster, network = self.cluster, self.cluster.network
        assert network is not None
        self.check_alive()
        if fault == FROZEN:
            cluster.freeze(slot)
        elif fault == CUT_OFF:
            network.cut_all(slot)
        elif fault == CUT_FROM_PEERS:
            network.cut(slot, set(cluster.slots) - {slot})
        elif fault == CUT_FROM_CLIENTS:
            network.cut_clients(slot, CLIENT_PORT)
        elif fault == CUT_FROM_HALF:
            network.cut_some_clients(slot, CLIENT_PORT)
        elif fault == SLOW_LINKS:
            round_trip_s = self._draw.uniform(0.32, 0.6)
            self.slow_links.enter_context(slow_links(network, cluster.slots, round_trip_s))
        elif fault != STOPPED:
            cluster.kill(slot)
        elif code := cluster.stop(slot):
            raise ServerBroken(f"slot {slot} exited with code {code} after SIGTERM")

    def heal(self, slot: int, fault: str) -> None:
        """End a fault. A node that starts again may draw the other program."""
        cluster, network = self.cluster, self.cluster.network
        assert network is not None
        if fault == FROZEN:
            cluster.thaw(slot)
        elif fault == SLOW_LINKS:
            self.slow_links.close()
        elif fault in (CUT_OFF, CUT_FROM_PEERS, CUT_FROM_CLIENTS, CUT_FROM_HALF):
            network.heal(slot)
        else:
            old = self.programs[slot]
            new = self._draw.choice(list(self._commands)) if self.programs.count(old) > 1 else old
            if fault == REPLACED:
                cluster.wipe(slot)
            elif new != old:
                self._record.events[f"directories: from {old} to {new}"] += 1
            self.programs[slot] = new
            cluster.again(slot, self._commands[new])

    async def whole(self) -> Pages:
        """Wait until all nodes are voters and follow one leader."""

        def is_whole(pages: Pages) -> bool:
            ids = {page["node_id"] for page in pages.values()}
            return leader_of(pages) is not None and all(
                {member["node_id"] for member in page["members"]} == ids
                and all(member["kind"] == "voter" for member in page["members"])
                for page in pages.values()
            )

        return await self._wait(self.cluster.slots, is_whole)

    async def without(self, victims: Collection[int]) -> None:
        """Wait until the other nodes have a leader that misses the victims."""

        def are_missed(pages: Pages) -> bool:
            leader = leader_of(pages)
            return leader is not None and not any(
                member["up"] for member in pages[leader]["members"] if member["slot"] in victims
            )

        await self._wait(set(self.cluster.slots) - set(victims), are_missed)

    async def compare(self) -> None:
        """Wait until all nodes have applied the same entries, and record their checksums."""
        pages = await self._wait(
            self.cluster.slots, lambda pages: len({it["applied"] for it in pages.values()}) == 1
        )
        checksums = [page["checksum"] for page in pages.values()]
        self._record.checksums.append((pages[0]["applied"], checksums))
        for slot in self.cluster.slots:
            if "replicas_differ" in self.cluster.server(slot).log:
                self._record.errors.append(f"slot {slot} logged `replicas_differ`")

    def check_alive(self) -> None:
        """Raise ServerBroken if a node has exited by itself."""
        for slot in self.cluster.slots:
            if crash := self.cluster.server(slot).crash():
                raise ServerBroken(f"slot {slot}, {self.programs[slot]}: {crash}")

    def pages(self, slots: Collection[int]) -> Pages:
        """Return the state of those nodes among `slots` that answer."""
        pages = {}
        for slot in slots:
            url = f"{self.cluster.server(slot).http_url}/status"
            request = urllib.request.Request(url, None, {"Authorization": f"Bearer {SECRET[::-1]}"})
            try:
                with self._http.open(request, timeout=5) as reply:
                    pages[slot] = json.load(reply)["node"]
            except HTTPError as error:
                raise ServerBroken(f"slot {slot} refuses /status: {error}") from error
            except OSError, HTTPException:
                continue
        return pages

    async def _wait(self, slots: Collection[int], is_ready: Callable[[Pages], bool]) -> Pages:
        while True:
            self.check_alive()
            pages = await asyncio.to_thread(self.pages, slots)
            for slot, page in pages.items():
                if page["leader_slot"] == slot and page["term"] not in self._terms:
                    self._terms.add(page["term"])
                    self._record.events[f"leaders: {self.programs[slot]}"] += 1
            if len(pages) == len(slots) and is_ready(pages):
                return pages
            await asyncio.sleep(POLL_S)


def leader_of(pages: Pages) -> int | None:
    """Return the slot of the node that all these nodes follow, if it is among them."""
    named = {(page["term"], page["leader_slot"]) for page in pages.values()}
    _, slot = named.pop()
    return slot if slot in pages and not named else None
