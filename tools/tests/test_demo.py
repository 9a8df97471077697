"""Tests the demos with the clients that need no build step."""

import asyncio
import dataclasses
import sys

import pytest
from ticketing_conformance.adapters.languages import load_languages
from ticketing_server.testing import ServerThread

from tools.demo import failover
from tools.demo import languages as demo


def test_every_client_gets_its_turns(capsys: pytest.CaptureFixture[str]) -> None:
    """The demo works even if all clients use the same language."""
    assert demo.main(["--only", "python"]) == 0
    output = capsys.readouterr().out
    assert output.count("HOLDS") == demo.TURNS * demo.CLIENTS_MIN
    assert "python 4" in output


def test_languages_that_are_left_out_are_named() -> None:
    """The demo explains when it skips a language due to a missing toolchain or slow build."""
    python = load_languages()["python"]
    absent = dataclasses.replace(python, language="Absent", probe=("no-such-program",))
    sleep = (sys.executable, "-c", "import time; time.sleep(60)")
    slow = dataclasses.replace(python, language="Slow", build=(sleep,))
    assert "did not finish within 0 s" in slow.build_adapter(0.1)
    ready, left_out = demo.at_hand([python, absent])
    assert ready == [python]
    (reason,) = left_out
    assert reason.startswith("Absent was left out: ")
    assert "no-such-program" in reason


def test_a_customer_that_is_stopped_gives_the_key_back(monkeypatch: pytest.MonkeyPatch) -> None:
    """The cluster demo ends by cancelling its customers, of whom one holds the key."""
    monkeypatch.setattr(failover, "HOLD_S", 3600)

    async def stop_the_holder(url: str) -> None:
        has_key = asyncio.Event()
        queue = failover.Queue(lambda _line: has_key.set())
        customer = asyncio.create_task(failover.customer("anna", url, queue))
        await asyncio.wait_for(has_key.wait(), 60)
        customer.cancel()
        await asyncio.wait([customer], timeout=60)

    with ServerThread(secret=failover.SECRET) as server:
        asyncio.run(stop_the_holder(server.url))
        assert server.counters().tickets == 0
