"""Tests how the log finds the secret that uses the most of a limit."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest
from ticketing_server.dispatcher.interface import Usage
from ticketing_server.driver.event_log import USAGE_FRESH_S, TopSecrets
from ticketing_server.driver.logger import Logger
from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import ServerThread

from tests.plain_client import PlainClient
from tests.programs.clients.teams import WAIT_MS, add_waiters, write_team_files
from tests.programs.secret_files import B


@pytest.mark.parametrize("resource", ["held_keys", "waiters", "waiters_per_key"])
def test_a_count_is_made_in_steps(resource: str, tmp_path: Path) -> None:
    count = 3_000
    with (
        ServerThread(**write_team_files(tmp_path)) as server,
        PlainClient(server.address, B) as client,
    ):
        for number in range(count):
            client.acquire(b"b/%d" % number, lease_ms=WAIT_MS)
        for _ in range(count):
            assert client.read_frame()[0] == c.REPLY_GRANTED
        add_waiters(client, b"b/0", count)
        *steps, usage = server.call(lambda service: list(service.server.dispatcher.usage(resource)))
    assert usage == ("b", count)
    assert len(steps) >= 2


def test_a_count_is_reused_and_only_one_runs_at_a_time() -> None:
    counted: list[str] = []
    lines: list[str] = []

    def usage(resource: str) -> Iterator[Usage | None]:
        counted.append(resource)
        if resource == "waiters":
            yield None
        yield Usage("b", len(counted))

    async def main() -> None:
        async with asyncio.TaskGroup() as tasks:
            top = TopSecrets(Logger(lines.append), usage, tasks.create_task)
            for now_s, count in ((0, 1), (USAGE_FRESH_S - 1, 1), (USAGE_FRESH_S, 2)):
                assert top.fields({"resource": "held_keys"}, now_s)["top_count"] == count
            for now_s in (0, 2 * USAGE_FRESH_S):
                assert top.fields({"resource": "waiters"}, now_s) == {}

    asyncio.run(main())
    (line,) = lines
    assert line.endswith("limit_reached resource=waiters top_secret=b top_count=3\n")
