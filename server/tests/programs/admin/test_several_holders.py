"""Tests what the console's data and `ticketing-admin` say about shared keys and clients' names."""

import json
import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from struct import pack
from typing import Any

import pytest
import ticketing.sync
from ticketing_conformance.polling import eventually
from ticketing_server.admin.cli.errors import REFUSED
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.admin_tool import Tool
from tests.programs.console.console_api import SECRET, get, post
from tests.programs.servers import ADMIN, CONSOLE, Server, gauge

READERS = 45


@pytest.fixture
def server(
    program: list[str], mode: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Server]:
    (secret := tmp_path / "admin").write_text(SECRET)
    secret.chmod(0o600)
    with Server(
        program, admin_secret_file=str(secret), keepalive="1h", **ADMIN, **CONSOLE, **mode
    ) as running:
        monkeypatch.setenv("TICKETING_ADMIN_ADDRESS", running.values("admin-listen")[0])
        monkeypatch.setenv("TICKETING_ADMIN_SECRET", SECRET)
        yield running


@pytest.fixture
def tokens(server: Server) -> Iterator[dict[str, list[int]]]:
    """Interleave readers, a semaphore and locks, add two waiters, and return the tokens by key."""
    with ExitStack() as stack:
        web, late = (
            stack.enter_context(ticketing.sync.connect(server.url, name=name))
            for name in ("web", "請求 サービス")
        )
        tickets = [web.acquire_set(["a", "b"])]
        for number in range(READERS - 1):
            tickets.append(web.acquire("catalog", shared=True))
            if number % 20 == 0:
                tickets.append(web.acquire("converter", limit=5 - number // 20))
                tickets.append(web.acquire(f"order/{number}"))
        tickets.append(late.acquire("catalog", shared=True))
        waiter = stack.enter_context(PlainClient(server.address))
        waiter.acquire(b"catalog", wait_ms=c.WAIT_MS_FOREVER)
        waiter.send(
            c.OP_ACQUIRE_LIMITED, pack("!QIIH", 9, c.WAIT_MS_FOREVER, 60_000, 7) + b"catalog"
        )
        eventually(lambda: gauge(server, "waiters") == 2, "both wait")
        found: dict[str, list[int]] = {}
        for ticket in tickets:
            found.setdefault(ticket.keys[0], []).append(ticket.token)
        yield found


def limits(items: list[dict[str, Any]]) -> list[tuple[int | None, bool]]:
    return [(item["limit"], item["shared"]) for item in items]


@pytest.mark.parametrize("size", [1, 4, 100])
def test_pages_list_every_holder_once(tool: Tool, tokens: dict[str, list[int]], size: int) -> None:
    for words, expected in (
        ((), sorted(token for held in tokens.values() for token in held)),
        (("--key", "converter"), tokens["converter"]),
    ):
        listed, after = [], "0"
        while after is not None:
            asked = ("tickets", "--json", "--limit", str(size), "--after", after, *words)
            page = json.loads(tool.output(*asked))
            assert 1 <= len(page["tickets"]) <= size
            listed += [int(ticket["token"]) for ticket in page["tickets"]]
            after = page["next_after"]
        assert listed == expected


@pytest.mark.usefixtures("tokens")
def test_the_command_shows_limits_only_for_shared_keys(tool: Tool) -> None:
    assert "LIMIT" not in tool.output("tickets", "--key", "a")
    assert re.search(r"請求 サービス;python.* shared  catalog\n$", tool.output("tickets"))
    assert re.findall(r"(\w+) +catalog$", tool.output("waiters"), re.MULTILINE) == ["1", "7"]
    held = json.loads(tool.output("tickets", "--json", "--limit", "3"))["tickets"]
    assert limits(held) == [(1, False), (None, True), (5, False)]
    status = tool.output("status")
    assert re.search(
        rf"^tickets +{READERS + 7}, of which {READERS + 3} are shared$", status, re.MULTILINE
    )
    assert re.search(r"^table version +2$", status, re.MULTILINE)


def test_the_console_pages_a_keys_holders(server: Server, tokens: dict[str, list[int]]) -> None:
    pages = [get(server, "key", key="catalog")]
    while after := pages[-1]["holders_after"]:
        pages.append(get(server, "key", key="catalog", holders_after=after))
    assert [len(page["holders"]) for page in pages] == [20, 20, 5]
    assert [int(one["token"]) for page in pages for one in page["holders"]] == tokens["catalog"]
    assert int(pages[-1]["ticket"]["token"]) == tokens["catalog"][0]
    assert limits(pages[0]["queue"]) == [(1, False), (7, False)]
    assert get(server, "key", key="catalog", holders_after=2**70)["holders"] == []
    rows = {row["key"]: row for row in get(server, "keys")["keys"]}
    shown = [rows[key] for key in ("catalog", "converter", "a")]
    assert [row["holder_count"] for row in shown] == [READERS, 3, 1]
    assert limits(shown) == [(None, True), (3, False), (1, False)]
    # This client holds only the key's newest ticket.
    found = get(server, "keys", text="求 サ", client="求 サ")["keys"]
    assert [row["key"] for row in found] == ["catalog"]


def test_a_forced_release_ends_one_holder(
    tool: Tool, server: Server, tokens: dict[str, list[int]]
) -> None:
    first, second, third = tokens["converter"]
    alone = tool.refusal(REFUSED, "force-release", "converter", "0")
    assert "has 3 holders, so give the token of the one to release" in alone
    assert post(server, "release", key="converter", reason="r")[1].startswith("Give the ticket's")
    for token in (first + 1, -1, 2**70):
        status, text = post(server, "release", key="converter", token=token, reason="r")
        assert status == 404
        assert f"has 3 holders, but none with token {token}" in text
    assert str(second) in tool.output("force-release", "converter", str(second))
    assert post(server, "release", key="converter", token=third, reason="r")[0] == 200
    assert [one["token"] for one in get(server, "key", key="converter")["holders"]] == [str(first)]
