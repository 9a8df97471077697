"""Tests the data behind the console: charts, health, keys and queues."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Coroutine, Iterator
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
from ticketing_server.dispatcher.interface import Counters, KeyPage
from ticketing_server.driver.walker import Walker
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits
from ticketing_server.table.reports import Histogram
from ticketing_server.testing import ServerThread
from ticketing_server.web.costly import CHEAP_S
from ticketing_server.web.health import health
from ticketing_server.web.history import INTERVAL_S, SAMPLES_MAX, History, Sample, quantile
from ticketing_server.web.metrics import ServerState
from ticketing_server.web.queries import Queries
from ticketing_server.web.site import Request

from tests.patience import WAIT_S
from tests.plain_client import PlainClient
from tests.web.http_pages import ManualClock

SECOND = 10**9


def counters(requests: int, waits: list[int], tickets: int = 0) -> Counters:
    return Counters(
        requests={("acquire", "granted"): requests},
        grants_handoff=sum(waits),
        tickets=tickets,
        wait={"granted": Histogram((SECOND, 2 * SECOND), waits)},
    )


def get(server: ServerThread, name: str, **query: Any) -> dict[str, Any]:
    url = f"{server.http_url}/console/{name}?{urlencode(query)}"
    with urlopen(url, timeout=WAIT_S) as answer:
        found: dict[str, Any] = json.load(answer)
    return found


def test_rates_and_waits_come_from_the_differences() -> None:
    history = History()
    assert history.fields()["requests_per_s"] == []
    history.add(0.0, counters(100, [5, 5, 5]))
    history.add(INTERVAL_S, counters(150, [5, 5, 5], tickets=3))
    history.add(2 * INTERVAL_S, counters(150, [15, 5, 5]))
    fields = history.fields()
    assert fields["requests_per_s"] == [10.0, 0.0]
    assert fields["grants_per_s"] == [0.0, 2.0]
    assert fields["tickets"] == [3, 0]
    assert fields["wait_p50_s"] == [None, 0.5]
    assert fields["wait_p99_s"] == [None, 0.99]


def test_a_restarted_counter_leaves_a_gap() -> None:
    history = History()
    history.add(0.0, counters(100, [5, 0, 0]))
    history.add(5.0, counters(1, [1, 0, 0]))
    fields = history.fields()
    assert (fields["requests_per_s"], fields["wait_p50_s"]) == ([None], [None])


def test_only_the_last_15_minutes_are_kept() -> None:
    history = History()
    for number in range(2 * SAMPLES_MAX):
        history.add(number * INTERVAL_S, counters(number, [0, 0, 0]))
    assert len(history.fields()["tickets"]) * INTERVAL_S == 15 * 60


def test_lines_are_calculated_once_for_each_sample() -> None:
    """Chart data is cached until the next sample is taken.

    This matters because the console may request the data many times between samples.
    """
    history = History()
    history.add(0.0, counters(0, [0, 0, 0]))
    history.add(5.0, counters(50, [0, 0, 0]))
    assert history.fields() is history.fields()
    history.add(10.0, counters(150, [0, 0, 0]))
    assert history.fields()["requests_per_s"] == [10.0, 20.0]


@pytest.mark.parametrize(
    ("counts", "share", "expected"),
    [
        ([0, 0, 0], 0.5, None),
        ([4, 0, 0], 0.5, 0.5),
        ([0, 4, 0], 0.25, 1.25),
        ([1, 1, 2], 0.99, 2.0),
    ],
)
def test_quantiles(counts: list[int], share: float, expected: float | None) -> None:
    assert quantile((SECOND, 2 * SECOND), counts, share) == expected


def test_what_is_applied_again_after_a_restart_is_no_load(tmp_path: Path) -> None:
    with ServerThread(data_dir=str(tmp_path)) as server, PlainClient(server.address) as holder:
        for number in range(100):
            holder.hold(b"%d" % number)
    with ServerThread(data_dir=str(tmp_path)) as server:
        samples: list[Sample] = []
        while not samples:
            samples = server.call(lambda service: list(service._history._samples))
            time.sleep(0.01)
        assert (samples[0].requests, samples[0].tickets) == (100, 100)


def test_health_is_a_sentence() -> None:
    state = ServerState("0", "python", Limits())
    assert health(state) == ("good", "The server is up and serves clients.")
    state.loop_lag_s = 1.5
    level, text = health(state)
    assert level == "warning"
    assert "up to 1.5 s late" in text
    state.draining = True
    assert health(state) == ("warning", "This server is shutting down.")


def work(cpu_s: float) -> None:
    until_s = time.thread_time() + cpu_s
    while time.thread_time() < until_s:
        pass


class ManyKeys:
    """A fake dispatcher that counts key searches."""

    def __init__(self, step_s: float) -> None:
        """Create a dispatcher whose searches take `step_s` seconds of CPU time per step."""
        self.step_s = step_s
        self.searches = 0

    def find_keys(self, *_: object) -> Iterator[KeyPage | None]:
        self.searches += 1
        for _step in range(3):
            work(self.step_s)
            yield None
        yield KeyPage([], 0, 0, None)


def queries_of(dispatcher: ManyKeys) -> Queries:
    return Queries(
        dispatcher,  # type: ignore[arg-type]
        Counters,
        ServerState("0", "python", Limits()),
        History(),
        Walker(),
        lambda: asyncio.sleep(0),
        "",
        ManualClock(),
    )


def searches(dispatcher: ManyKeys, *others: Coroutine[Any, Any, object]) -> int:
    """Send the same request six times, and return how many searches the dispatcher ran.

    The first five requests run concurrently with `others`. The sixth is sent once they have all
    finished.
    """

    async def run() -> int:
        queries = queries_of(dispatcher)
        request = Request("GET", "/console/keys?text=a", {}, is_local=True)
        asked: list[Coroutine[Any, Any, object]] = [
            queries.answer("keys", request) for _ in range(5)
        ]
        await asyncio.gather(*asked, *others)
        await queries.answer("keys", request)
        return dispatcher.searches

    return asyncio.run(run())


def test_who_asks_for_the_same_keys_at_once_shares_the_search() -> None:
    assert searches(ManyKeys(CHEAP_S)) == 1


def test_a_quick_search_is_not_remembered_because_the_server_is_busy() -> None:
    async def busy() -> None:
        for _ in range(20):
            work(CHEAP_S)
            await asyncio.sleep(0)

    assert searches(ManyKeys(0), busy()) == 6


def test_the_overview_gets_its_keys_even_if_they_take_longer_than_it_waits() -> None:
    async def run() -> int:
        dispatcher = ManyKeys(CHEAP_S)
        queries = queries_of(dispatcher)
        request = Request("GET", "/console/keys", {}, is_local=True)
        asked = asyncio.create_task(queries.answer("keys", request))
        while not dispatcher.searches:
            await asyncio.sleep(0)
        asked.cancel()
        assert (await queries.answer("keys", request)).status == 200
        return dispatcher.searches

    assert asyncio.run(run()) == 1


def test_keys_and_their_queues() -> None:
    with ServerThread() as server, PlainClient(server.address, label="api-1;go/1") as holder:
        for number in range(60):
            holder.hold(b"key %d" % number)
        with PlainClient(server.address, client_id=2, label="api-2;rust/1") as waiter:
            for _ in range(101):
                waiter.acquire(b"key 7", wait_ms=c.WAIT_MS_FOREVER)
            waiter.ping()
            first = get(server, "keys")
            second = get(server, "keys", after=first["after"])
            found = first["keys"] + second["keys"]
            assert [len(first["keys"]), len(second["keys"])] == [50, 10]
            assert (second["matching"], second["passed"], second["after"]) == (60, 50, None)
            assert len({row["key"] for row in found}) == 60
            assert (found[0]["key"], found[0]["waiters"]) == (r"key\x207", 101)
            assert found[0]["ticket"]["label"] == "api-1;go/1"
            # A search finds the key whether or not its special characters are escaped.
            for text in (r"key\x205", "key 5"):
                assert get(server, "keys", text=text)["matching"] == 11
            queue = get(server, "key", key=r"key\x207")
            rest = get(server, "key", key=r"key\x207", after=queue["after"])
            assert [len(queue["queue"]), len(rest["queue"]), rest["after"]] == [100, 1, None]
            assert queue["queue"][0]["label"] == "api-2;rust/1"
            overview = get(server, "overview")
            assert (overview["waiters"], overview["longest_queue"]) == (101, 101)
            assert overview["oldest_waiter"]["keys"] == [r"key\x207"]
            free = get(server, "key", key="free")
            assert (free["ticket"], free["waiters"], free["queue"]) == (None, 0, [])


def test_a_wrong_parameter_is_refused() -> None:
    wrong = [("keys", {"after": text}) for text in ("x", "1:6", "1:zz", "1:é")]
    wrong += [("key", {"key": key}) for key in ("", "k" * (c.KEY_BYTES_MAX + 1))]
    wrong += [("key", {"key": "k", name: "1.5"}) for name in ("after", "holders_after")]
    with ServerThread() as server:
        for name, query in wrong:
            with pytest.raises(HTTPError, match="400") as refused:
                get(server, name, **query)
            refused.value.close()


def test_a_search_puts_the_exact_key_first_and_finds_clients() -> None:
    with (
        ServerThread() as server,
        PlainClient(server.address, label="billing-1;go/1") as holder,
        PlainClient(server.address, client_id=2, label="mailer-2;rust/1") as other,
    ):
        for number in range(60):
            holder.hold(b"eu/orders/42/%d" % number)
        holder.hold(b"orders/42")
        other.hold(b"outbox")
        other.acquire(b"eu/orders/42/7", wait_ms=c.WAIT_MS_FOREVER)
        other.ping()
        first = get(server, "keys", text=" orders/42 ")
        second = get(server, "keys", text=" orders/42 ", after=first["after"])
        found = [row["key"] for row in first["keys"] + second["keys"]]
        assert found[:2] == ["orders/42", "eu/orders/42/7"]
        assert len(found) == len(set(found)) == 61
        assert (first["exact"], second["passed"]) == (True, 50)
        by_client = get(server, "keys", text="mailer", client="mailer")
        assert [row["key"] for row in by_client["keys"]] == ["eu/orders/42/7", "outbox"]
        assert not by_client["exact"]
        assert get(server, "keys", text="mailer")["matching"] == 0
        assert get(server, "keys", text="rust", client="rust")["matching"] == 0
