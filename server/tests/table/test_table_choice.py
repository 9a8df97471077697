"""Tests which lock table is used with and without the ticketing-engine package."""

import sys
from types import SimpleNamespace

import pytest
from ticketing_server.driver.table_choice import choose_table
from ticketing_server.settings.load import SettingsError
from ticketing_server.settings.table import Settings
from ticketing_server.table.compiled import INTERFACE


@pytest.mark.parametrize(
    ("engine", "name"), [("auto", "native"), ("native", "native"), ("python", "python")]
)
def test_with_the_package(monkeypatch: pytest.MonkeyPatch, engine: str, name: str) -> None:
    package = SimpleNamespace(INTERFACE=INTERFACE)
    monkeypatch.setitem(sys.modules, "ticketing_engine", package)
    assert choose_table(Settings(engine=engine)).name == name


def test_without_the_package(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "ticketing_engine", None)
    assert choose_table(Settings()).name == "python"
    with pytest.raises(SettingsError, match=r"--engine: .* is not installed\n  .*pip install"):
        choose_table(Settings(engine="native"))


@pytest.mark.parametrize(
    ("package", "interface"),
    [
        (SimpleNamespace(INTERFACE=INTERFACE + 1), INTERFACE + 1),
        # An empty module, which is what Python imports from an empty `ticketing_engine` folder.
        (SimpleNamespace(), None),
    ],
)
def test_with_a_package_that_does_not_fit(
    monkeypatch: pytest.MonkeyPatch, package: object, interface: int | None
) -> None:
    monkeypatch.setitem(sys.modules, "ticketing_engine", package)
    assert choose_table(Settings()).name == "python"
    with pytest.raises(SettingsError, match=f"has interface {interface}.*\n  .*pip install"):
        choose_table(Settings(engine="native"))
