"""Tests `ticketing bench` against a real server."""

import json
import re
import signal
import subprocess
from itertools import islice

import pytest
import ticketing.sync
from shell import COMMAND, environment, finish
from ticketing._cli.bench import Latencies
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerThread
from waiting import assert_empty


def test_percentiles_are_accurate_to_within_a_percent() -> None:
    latencies = Latencies()
    assert latencies.percentile_s(50) == 0
    for number in range(1, 1_001):
        latencies.add(number / 1_000)
    assert latencies.count == 1_000
    for percent in (1, 50, 99, 100):
        assert latencies.percentile_s(percent) == pytest.approx(percent / 100, rel=0.01)


def test_the_result_counts_what_the_server_granted(server: ServerThread) -> None:
    before = server.counters().grants_immediate
    done = finish(server.url, "bench", "--duration", "300ms", "--callers", "4", "--json")
    assert done.returncode == 0
    found = json.loads(done.stdout)
    assert (found["callers"], found["keys"]) == (4, 4)
    assert found["pairs"] == server.counters().grants_immediate - before > 4
    assert found["seconds"] >= 0.3
    assert found["pairs_per_second"] == pytest.approx(found["pairs"] / found["seconds"], rel=0.01)
    assert 0 < found["acquire_p50_ms"] <= found["acquire_p99_ms"]
    assert_empty(server)


def test_bench_prints_its_result_and_progress_as_text(server: ServerThread) -> None:
    done = finish(server.url, "bench", "--duration", "1.2s", "--callers", "3", "--keys", "1")
    assert re.fullmatch(
        r"ticketing: after 1 s: [\d,]+ pairs per second\n(ticketing: this measurement used .*\n)?",
        done.stderr,
    )
    assert re.fullmatch(
        r"callers: 3, keys: 1, time: 1\.\d s\n"
        r"acquired and released: [\d,]+ times, [\d,]+ per second\n"
        r"time to acquire: p50 \S+ ms, p99 \S+ ms\n",
        done.stdout,
    )


def test_a_signal_ends_bench_and_leaves_no_tickets(server: ServerThread) -> None:
    command = [*COMMAND, "bench", "--duration", "1h", "--keys", "1"]
    running = subprocess.Popen(
        command, env=environment(server.url), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    )
    eventually(lambda: server.counters().waiters_attached > 0)
    running.send_signal(signal.SIGTERM)
    printed, _ = running.communicate(timeout=60)
    assert (running.returncode, printed) == (-signal.SIGTERM, b"")
    assert_empty(server)


def test_bench_says_why_it_waits_if_the_server_has_stopped() -> None:
    command = [*COMMAND, "bench", "--duration", "1h"]
    with ServerThread() as server:
        running = subprocess.Popen(
            command, env=environment(server.url), stderr=subprocess.PIPE, text=True
        )
        eventually(lambda: server.counters().grants_immediate > 0)
    assert running.stderr is not None
    try:  # It also prints a line every second.
        assert any("no server could be reached" in line for line in islice(running.stderr, 30))
    finally:
        running.terminate()
        running.communicate(timeout=60)


def test_errors_have_the_usual_codes() -> None:
    with (
        ServerThread(max_held_keys="1") as server,
        ticketing.sync.connect(server.url) as client,
        client.acquire("k"),
    ):
        overloaded = finish(server.url, "bench", "--duration", "1s")
    assert overloaded.returncode == 69
    assert overloaded.stderr.count("\n") == 1
    assert finish(server.url, "bench").returncode == 69
