"""Tests the data behind the console: charts, health, keys and queues."""

import asyncio
import time
from collections.abc import Coroutine, Iterator
from pathlib import Path
from typing import Any

import pytest
from ticketing_conformance.polling import eventually, eventually_async
from ticketing_server.dispatcher.interface import Counters, KeyPage
from ticketing_server.driver.walker import Walker
from ticketing_server.protocol.limits import Limits
from ticketing_server.table.reports import Histogram
from ticketing_server.testing import ServerThread
from ticketing_server.web.costly import CHEAP_S
from ticketing_server.web.health import health
from ticketing_server.web.history import INTERVAL_S, SAMPLES_MAX, History, quantile
from ticketing_server.web.metrics import ServerState
from ticketing_server.web.queries import Queries
from ticketing_server.web.site import Request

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
    assert fields["wait_p50_s"] == [None, (0, 1)]
    assert fields["wait_p99_s"] == [None, (0, 1)]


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
        ([4, 0, 0], 0.5, (0, 1)),
        ([0, 4, 0], 0.25, (1, 2)),
        ([0, 99, 1], 0.99, (1, 2)),
        ([1, 1, 2], 0.99, (2, None)),
    ],
)
def test_quantiles(
    counts: list[int], share: float, expected: tuple[int, int | None] | None
) -> None:
    assert quantile((SECOND, 2 * SECOND), counts, share) == expected


def test_what_is_applied_again_after_a_restart_is_no_load(tmp_path: Path) -> None:
    with ServerThread(data_dir=str(tmp_path)) as server, PlainClient(server.address) as holder:
        for number in range(100):
            holder.hold(b"%d" % number)
    with ServerThread(data_dir=str(tmp_path)) as server:
        samples = eventually(
            lambda: server.call(lambda service: list(service._history._samples)), "a sample"
        )
        assert (samples[0].requests, samples[0].tickets) == (0, 100)


def test_health_is_a_sentence() -> None:
    state = ServerState("0", "python", Limits())
    assert health(state) == ("good", "The server is up and serves clients.")
    state.loop_lag_s = 1.5
    level, text = health(state)
    assert level == "warning"
    assert "up to 1.5 s late" in text
    state.draining = True
    assert health(state) == ("warning", "This server is shutting down.")


def test_a_wait_is_a_warning_after_ten_minutes() -> None:
    state = ServerState("0", "python", Limits())
    assert health(state, oldest_wait_ns=600 * SECOND)[0] == "good"
    assert health(state, oldest_wait_ns=601 * SECOND)[0] == "warning"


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


def test_concurrent_requests_for_the_same_keys_share_one_search() -> None:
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
        await eventually_async(lambda: dispatcher.searches, "the search begins", every_s=0)
        asked.cancel()
        assert (await queries.answer("keys", request)).status == 200
        return dispatcher.searches

    assert asyncio.run(run()) == 1
