"""Tests which event loop is used with and without uvloop."""

import asyncio
import sys

import pytest
from ticketing_server.driver.event_loop import loop_factory
from ticketing_server.settings.load import SettingsError
from ticketing_server.settings.table import Settings


def test_choosing_asyncio_gives_the_standard_loop() -> None:
    assert loop_factory(Settings(loop="asyncio")) is asyncio.new_event_loop


@pytest.mark.parametrize("loop", ["auto", "uvloop"])
def test_uvloop_where_it_is_installed(loop: str) -> None:
    uvloop = pytest.importorskip("uvloop", reason="uvloop is not installed")
    assert loop_factory(Settings(loop=loop)) is uvloop.new_event_loop


def test_without_uvloop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "uvloop", None)
    assert loop_factory(Settings(loop="auto")) is asyncio.new_event_loop
    with pytest.raises(SettingsError, match="--loop: uvloop is not installed"):
        loop_factory(Settings(loop="uvloop"))
