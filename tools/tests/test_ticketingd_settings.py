"""Tests that ticketingd's table of settings follows that of `ticketing-server`."""

from dataclasses import replace

import pytest
from ticketing_server.settings.table import BY_NAME

from tools.generate import ticketingd_settings


def test_the_table_is_up_to_date() -> None:
    committed = ticketingd_settings.TICKETINGD_SETTINGS.read_text("utf-8")
    assert committed == ticketingd_settings.table(), (
        "run `./nox -s spec`, and commit what it writes"
    )


def test_ci_refuses_a_changed_default(monkeypatch: pytest.MonkeyPatch) -> None:
    changed = BY_NAME | {"max-lease": replace(BY_NAME["max-lease"], default="2d")}
    monkeypatch.setattr(ticketingd_settings, "SETTINGS", changed.values())
    monkeypatch.setenv("CI", "true")
    with pytest.raises(SystemExit, match="is outdated"):
        ticketingd_settings.main()


def test_a_setting_that_ticketingd_cannot_follow_is_an_error() -> None:
    with pytest.raises(SystemExit, match="can't parse --cluster"):
        ticketingd_settings.row(replace(BY_NAME["cluster"], parse=lambda text: text))
    with pytest.raises(SystemExit, match="--admin-listen has changed"):
        ticketingd_settings.row(replace(BY_NAME["admin-listen"], about="something else"))
