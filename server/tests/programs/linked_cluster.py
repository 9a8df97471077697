"""Runs a cluster whose frames pass through relays, which can delay, change or drop them."""

import asyncio
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import combinations
from pathlib import Path

from ticketing_conformance.polling import WAIT_S
from ticketing_server.peers import frames

from tests.programs.servers import Cluster, Server

type Carry = Callable[[int, int, frames.Frame], Iterable[tuple[float, frames.Frame]]]
"""Takes the slots of the sender and the receiver, and a frame. Returns what arrives instead, each
frame with its delay in seconds. A frame never overtakes an earlier one."""


def at_once(sender: int, receiver: int, frame: frames.Frame) -> list[tuple[float, frames.Frame]]:
    return [(0, frame)]


class LinkedCluster(Cluster):
    def __init__(self, program: list[str], folder: Path) -> None:
        self.carry: Carry = at_once
        self.hides_hang_ups_of: int | None = None
        """The slot whose peers don't learn that it has closed a connection."""
        self._relays: dict[tuple[int, int], int] = {}
        self._writers: list[asyncio.StreamWriter] = []
        self._listens, self._has_ended = threading.Event(), threading.Event()
        self._thread = threading.Thread(target=asyncio.run, args=(self._relay(),), daemon=True)
        self._thread.start()
        assert self._listens.wait(WAIT_S)
        super().__init__(program, folder)

    def __exit__(self, *error: object) -> None:
        try:
            super().__exit__()
        finally:
            self._has_ended.set()
            self._thread.join(WAIT_S)

    def node(self, slot: int, **settings: str) -> Server:
        members = self.members.split(",")
        for peer in range(slot + 1, 3):
            members[peer] = f"127.0.0.1:{self._relays[slot, peer]}/{self.addresses[peer]}"
        return super().node(slot, cluster=",".join(members), **settings)

    async def _relay(self) -> None:
        servers = []
        for link in combinations(range(3), 2):
            servers.append(await asyncio.start_server(partial(self._join, *link), "127.0.0.1", 0))
            self._relays[link] = servers[-1].sockets[0].getsockname()[1]
        self._listens.set()
        while not self._has_ended.is_set():
            await asyncio.sleep(0.05)
        for opened in (*servers, *self._writers):
            opened.close()
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

    async def _join(self, dialer: int, target: int, from_dialer, to_dialer) -> None:
        host, port = self.members.split(",")[target].split("/")[0].split(":")
        try:
            from_target, to_target = await asyncio.open_connection(host, int(port))
        except OSError:
            to_dialer.close()
            return
        self._writers += (to_dialer, to_target)
        await asyncio.gather(
            self._pass_on(dialer, target, from_dialer, to_target),
            self._pass_on(target, dialer, from_target, to_dialer),
        )

    async def _pass_on(self, sender: int, receiver: int, reader, writer) -> None:
        loop, last_s = asyncio.get_running_loop(), 0.0
        splitter = frames.FrameReader(frames.FRAME_BYTES_MAX)

        def later(delay_s: float, action: Callable[[], None]) -> None:
            nonlocal last_s
            last_s = max(last_s + 1e-6, loop.time() + delay_s)
            loop.call_at(last_s, lambda: writer.is_closing() or action())

        with suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                for sent in splitter.feed(data):
                    for delay_s, frame in self.carry(sender, receiver, sent):
                        later(delay_s, partial(writer.write, frames.frame(*frame)))
        if sender != self.hides_hang_ups_of:
            later(0, writer.close)
