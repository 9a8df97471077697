"""Tests how the drivers give up a look-up that never ends."""

import itertools
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from both_apis import use, use_sync
from rig import SETTINGS, S
from ticketing._core.urls import Endpoint
from ticketing._driver import base
from ticketing._driver.thread import ThreadDriver
from ticketing_server.testing import ServerThread
from waiting import LONG, run

NAME = Endpoint("locks.test", 5225)


class ManualDriver(ThreadDriver):
    """A driver with a manual clock. The test runs its look-ups, and it dials nothing."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = 1_000 * S
        self.answers: list[Callable[[], None]] = []
        """For each look-up, the function that ends it."""
        self.dialled: list[str] = []
        self.lines: list[str] = []
        addresses = (f"10.0.0.{number}" for number in itertools.count(1))
        monkeypatch.setattr(base, "now_ns", lambda: self.now)
        monkeypatch.setattr(base, "native", lambda *_: self._start_thread)
        monkeypatch.setattr(base, "resolve", lambda _: [next(addresses)])
        super().__init__(SETTINGS._replace(endpoints=(NAME,)), None, None)
        self.core.acquire(
            ["k"], lease=None, wait_timeout=None, auto_extend=None, waiter=None, now_ns=self.now
        )
        self._run_effects()

    def _start_thread(self, function: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        self.answers.append(lambda: function(*arguments))

    def _dial(self, effect: Any) -> None:
        self.dialled.append(effect.address)

    def log(self, level: str, text: str) -> None:
        self.lines.append(text)

    def turns(self, count: int, seconds: int = 1) -> None:
        """Fire the timer `count` times, at intervals of `seconds`."""
        for _ in range(count):
            self.now += seconds * S
            self._wake_ns = self._woke_ns + S
            self._run_deadlines()
            self._run_effects()

    def answer(self, number: int) -> None:
        """End a look-up, counting from 0."""
        self.answers[number]()
        self._read_inbox()
        self._run_effects()


@pytest.fixture
def driver(monkeypatch: pytest.MonkeyPatch) -> Iterator[ManualDriver]:
    made = ManualDriver(monkeypatch)
    yield made
    made.stop()


def test_a_look_up_fails_after_a_minute_and_its_answer_is_dropped(driver: ManualDriver) -> None:
    """REQ-URL-RESOLVE"""
    driver.turns(59)
    assert len(driver.answers) == 1
    driver.turns(6)
    assert len(driver.answers) == 2
    assert any("look-up did not end within 60 s" in line for line in driver.lines)
    driver.answer(0)
    assert (driver.dialled, driver.last_addresses) == ([], {})
    driver.answer(1)
    assert driver.dialled == ["10.0.0.2"]


def test_a_stall_does_not_fail_a_look_up(driver: ManualDriver) -> None:
    """REQ-HOST-STALL"""
    driver.turns(1, seconds=3600)
    driver.answer(0)
    assert driver.dialled == ["10.0.0.1"]


@pytest.mark.parametrize("api", ["asyncio", "sync"])
def test_a_client_connects_although_its_first_look_up_hangs(
    server: ServerThread, monkeypatch: pytest.MonkeyPatch, api: str
) -> None:
    """REQ-URL-RESOLVE"""
    is_over, numbers = threading.Event(), itertools.count()

    def resolve(_endpoint: Endpoint) -> list[str]:
        is_first = next(numbers) == 0
        monkeypatch.setattr(base, "_LOOK_UP_LIMIT_NS", 0 if is_first else 60 * S, raising=False)
        if is_first:
            is_over.wait(2 * LONG)
        return ["127.0.0.1"]

    monkeypatch.setattr(base, "resolve", resolve)
    url = f"ticketing://{NAME.host}:{server.address[1]}"
    try:
        if api == "sync":
            use_sync(url, lazy=True)
        else:
            run(lambda: use(url, lazy=True))
    finally:
        is_over.set()
    assert next(numbers) >= 2
