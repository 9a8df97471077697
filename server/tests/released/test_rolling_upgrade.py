"""Upgrades a cluster of each released server, node by node, while clients use it."""

from __future__ import annotations

import asyncio
import socket
from asyncio import to_thread
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

pytest.importorskip("ticketing", reason="the Python client is not installed")

import ticketing
from patience import WAIT_S, eventually
from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import ClusterProcesses

from tools import released

LEASE_S = 3_600
PROTOCOL_VERSIONS = {"cab426a": 4, "e7edcf54": 5, "31feb5d3": 5}


class Nodes(ClusterProcesses):
    """A cluster whose nodes run either the released server or this one."""

    def __init__(self, folder: Path, commit: str) -> None:
        # Clients get ample time to come back, so that a busy machine costs no waiter its place.
        super().__init__(folder, failover_grace="10m", reattach_grace="1h")
        self.source = released.export(commit) / "server/src"
        self.old_protocol = PROTOCOL_VERSIONS[commit]

    def run(self, slot: int, *, is_old: bool) -> None:
        """Choose the server for a node's next start."""
        node = self.nodes[slot]
        source = [f"PYTHONPATH={self.source}"] if is_old else []
        node.program = ["env", *source, *node.command()]
        node.arguments = ["--engine=python"] if is_old else []

    def bring_back(self, slot: int, *, is_old: bool) -> None:
        """Start a stopped node, and wait until it has applied what the leader has by then."""
        self.run(slot, is_old=is_old)
        self.restart(slot)
        with socket.create_connection(self.nodes[slot].address, WAIT_S) as sock:
            greeting = sock.recv(c.GREETING_BYTES, socket.MSG_WAITALL)
        assert greeting[len(c.GREETING_MAGIC) + 1] == (
            self.old_protocol if is_old else c.PROTOCOL_VERSION
        )
        goal = max(self.applied(each) for each in range(3))
        eventually(lambda: self.applied(slot) > goal, f"slot {slot} catches up")

    def applied(self, slot: int) -> int:
        page = self.status(slot) if self.nodes[slot].alive else None
        return page["node"]["applied"] if page else 0


@pytest.fixture(params=released.COMMITS)
def nodes(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Nodes]:
    try:
        made = Nodes(tmp_path, request.param)
    except SystemExit as error:
        pytest.skip(str(error))
    try:
        for slot in range(3):
            made.run(slot, is_old=True)
        made.start()
        yield made
    finally:
        made.close()


class Load:
    """Clients that take turns with one key, and check that they do."""

    def __init__(self) -> None:
        self.tokens = [0]
        self.is_held = False
        self.tasks: list[asyncio.Task[None]] = []

    async def work(self, client: ticketing.Client) -> None:
        while True:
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


async def upgrade(nodes: Nodes, stack: AsyncExitStack) -> None:
    async def connect() -> ticketing.Client:
        return await stack.enter_async_context(
            ticketing.connect(nodes.url, connect_for=WAIT_S, reply_timeout=WAIT_S)
        )

    async def refusal() -> str:
        try:
            await (await first.acquire("semaphore", limit=2)).release()
        except ticketing.InvalidArgumentError as error:
            return str(error)
        return ""

    async def expect_refusal(text: str) -> None:
        found = await refusal()
        assert text in found if text else not found

    async def wait_in_line(client: ticketing.Client, place: int) -> None:
        async with client.acquire("held", lease=LEASE_S) as ticket:
            served.append((ticket.token, place))

    first, load = await connect(), Load()
    held = await first.acquire("held", lease=LEASE_S)
    both = await first.acquire_set(["from", "to"], lease=LEASE_S)
    served: list[tuple[int, int]] = []
    line = []
    for place in range(3):
        client = await connect()
        line.append(asyncio.create_task(wait_in_line(client, place)))
        await asyncio.sleep(0)
        # A client's requests are handled in order, so this reply proves that it waits.
        assert await client.try_acquire("to") is None
        load.tasks.append(asyncio.create_task(load.work(client)))
    for task in (*line, *load.tasks):
        stack.callback(task.cancel)
    had_sharing = nodes.old_protocol > 4
    pending = "" if had_sharing else "upgrade_pending"
    if had_sharing:
        shared = [await first.acquire("readers", shared=True, lease=LEASE_S) for _ in range(2)]
    await expect_refusal("" if had_sharing else "too old")

    for slot in (0, 1):
        await to_thread(nodes.stop, slot)
        await to_thread(nodes.bring_back, slot, is_old=False)
        await load.goes_on()

    # The two new nodes elect a leader while the old one is down. It must be able to come back.
    nodes.kill(2)
    leader = await to_thread(nodes.leader)
    nodes.kill(leader)
    await to_thread(nodes.bring_back, leader, is_old=False)
    await load.goes_on()
    await expect_refusal(pending)
    await to_thread(nodes.bring_back, 2, is_old=True)
    await load.goes_on()
    assert bool(await refusal()) != had_sharing

    await to_thread(nodes.stop, 2)
    await load.goes_on()
    await expect_refusal(pending)
    await to_thread(nodes.bring_back, 2, is_old=False)
    while await refusal():
        await load.goes_on()
    await load.goes_on()

    inspected = await first.inspect("held")
    assert ([holder.token for holder in inspected.holders], inspected.waiter_count) == (
        [held.token], 3,
    )  # fmt: skip
    assert (await first.inspect("to")).holders[0].token == both.token
    await held.release()
    await asyncio.gather(*line)
    assert [place for _, place in sorted(served)] == [0, 1, 2]

    await to_thread(nodes.stop, 2)
    if had_sharing:
        # The table version is the same, so a node can go back with its directory.
        await to_thread(nodes.bring_back, 2, is_old=True)
        await load.goes_on()
        readers = (await first.inspect("readers")).holders
        assert [holder.token for holder in readers] == [ticket.token for ticket in shared]
        return

    # From now on, the old release is refused, and both sides log why.
    nodes.wipe(2)
    nodes.run(2, is_old=True)
    await to_thread(nodes.restart, 2)
    for slot, text in ((0, "in slot 2 supports only 1; upgrade"), (2, "table versions 2 to 2")):
        node = nodes.nodes[slot]
        await to_thread(eventually, lambda text=text, node=node: text in node.log, text)
    await load.goes_on()


@pytest.mark.slow
def test_a_cluster_is_upgraded_under_load_and_loses_nothing(nodes: Nodes) -> None:
    """REQ-UPGRADE-ALL, REQ-UPGRADE-PENDING, REQ-UPGRADE-RISES, REQ-UPGRADE-NEVERBACK"""

    async def main() -> None:
        async with asyncio.timeout(5 * WAIT_S), AsyncExitStack() as stack:
            await upgrade(nodes, stack)

    asyncio.run(main())
