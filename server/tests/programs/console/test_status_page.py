"""Compares /status and the console's data with the reference's, and tests a large table."""

import json
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import quote

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.driver.logger import escape
from ticketing_server.protocol import constants_gen as c
from ticketing_server.web.status import ITEMS_MAX

from tests.patience import wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.console.console_api import masked
from tests.programs.flood import acquire, flooder, share
from tests.programs.marks import only_ticketingd, starts_both
from tests.programs.servers import PYTHON, Server, status

pytestmark = pytest.mark.slow_in_python

AWKWARD = b'a "b"\\\n<i>\xff\xc3\xa9'
QUERIES = (
    "overview",
    "keys",
    "keys?after=1:72656164",
    "keys?text=x",
    "keys?text=%C3%A9+&client=%C3%A9",
    "keys?text=none&client=w",
    *(f"key?key={key}" for key in ("read", "semaphore", "x", "unused", quote(escape(AWKWARD)))),
)


def serving(program: list[str], **settings: str) -> Server:
    return Server(program, http_host="locks", keepalive="1h", **settings)


@starts_both
@pytest.mark.parametrize("mode", ["memory", "durable"])
def test_both_servers_show_the_same(program: list[str], mode: str, tmp_path: Path) -> None:
    pages, consoles = [], []
    for number, command in enumerate((PYTHON, program)):
        settings = {"data_dir": str(tmp_path / str(number))} if mode == "durable" else {}
        with serving(command, reattach_grace="1m", **settings) as server, ExitStack() as stack:
            wait_until_ready(server)
            holder, waiter, gone = (
                stack.enter_context(
                    PlainClient(
                        server.address, client_id=n, label=label, version=c.PROTOCOL_VERSION
                    )
                )
                for n, label in enumerate(('é "x";go/1', "w;ruby/1", "g;go/1"), 1)
            )
            held = [acquire(1, b"free"), acquire(2, b"x", AWKWARD), share(3, b"semaphore", 2)]
            for request in (*held, share(4, b"read"), share(5, b"read")):
                holder.socket.sendall(request)
                assert holder.read_frame()[0] == c.REPLY_GRANTED
            waiter.acquire(b"read", wait_ms=c.WAIT_MS_FOREVER)
            eventually(lambda: status(server)["waiters"] == 1, "the first one waits")
            gone.acquire(AWKWARD, wait_ms=3_600_000)
            eventually(lambda: status(server)["waiters"] == 2, "the second one waits")
            gone.close()
            eventually(lambda: status(server)["waiters_detached"], "it is detached")
            pages.append(status(server))
            consoles.append([json.loads(server.get(f"/console/{it}", WAIT_S)) for it in QUERIES])
            # The charts and the health depend on how long the server has run, and how smoothly.
            for name in ("history", "health"):
                consoles[-1][0][name] = list(consoles[-1][0][name])
    ids = ("token", "peer", "node_id", "cluster_id", "checksum", "commit", "applied", "pending")
    assert masked(pages[1], "engine", *ids) == masked(pages[0], "engine", *ids)
    assert masked(consoles[1], "engine", *ids) == masked(consoles[0], "engine", *ids)
    assert (pages[1]["mode"], pages[1]["engine"], pages[1]["tickets"]) == (mode, "ticketingd", 5)
    assert 0 <= pages[1]["tickets_listed"][0]["held_s"] <= pages[1]["uptime_s"] < 3_000
    assert 3_000 < pages[1]["tickets_listed"][0]["left_s"] <= 3_600


@pytest.mark.parametrize(("grace", "left"), [("90m59s", "1h30m"), ("24h59m", "1d00h")])
def test_a_pause_is_explained(program: list[str], grace: str, left: str) -> None:
    with serving(program, restart_grace=grace) as server:
        paused = status(server)["grants_paused"]
    assert (paused["reason"], paused["left_s"] > 5_400) == ("restart_grace", True)
    assert paused["text"] == (
        f"Grants are paused for another {left}, because leases from before the restart may still be"
        " running (--restart-grace)."
    )


def test_the_oldest_waiters_are_listed_with_the_tickets_that_block_them(program: list[str]) -> None:
    keys = [b"key-%d" % number for number in range(3 * ITEMS_MAX)]
    with (
        serving(program) as server,
        flooder(server) as holder,
        flooder(server) as waiter,
    ):
        holder.execute(acquire(1 + number, key) for number, key in enumerate(keys))
        waiter.execute(acquire(1 + number, key) for number, key in enumerate(reversed(keys)))
        shown = status(server)
    expected = [[key.decode()] for key in reversed(keys)][:ITEMS_MAX]
    for name in ("tickets", "waiters"):
        assert [item["keys"] for item in shown[f"{name}_listed"]] == expected
        assert shown[name] == len(keys)
    assert shown["all_listed"] is False


@only_ticketingd("The Python server limits only the number of items.")
def test_the_largest_sets_end_a_list_early(program: list[str]) -> None:
    def keys(number: int) -> list[bytes]:
        names = (b"%d/%d" % (number, key) for key in range(c.SET_KEYS_MAX))
        return [name.ljust(c.KEY_BYTES_MAX, b"\xff") for name in names]

    with serving(program) as server, flooder(server) as holder:
        holder.execute(acquire(1 + number, *keys(number)) for number in range(ITEMS_MAX))
        shown = status(server)
    assert 1_000_000 < len(json.dumps(shown["tickets_listed"])) < 1_100_000
    assert (shown["tickets"], shown["all_listed"]) == (ITEMS_MAX, False)
