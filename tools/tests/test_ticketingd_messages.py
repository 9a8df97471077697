"""Tests that ticketingd's admin messages follow spec/admin.proto."""

from pathlib import Path

import pytest

from tools.generate import ticketingd_messages


def test_the_messages_are_up_to_date() -> None:
    committed = ticketingd_messages.TICKETINGD_MESSAGES.read_text("utf-8")
    assert committed == ticketingd_messages.messages(), (
        "run `./nox -s spec`, and commit what it writes"
    )


def test_ci_refuses_an_outdated_file(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (outdated := tmp_path / "messages_gen.rs").write_text("")
    monkeypatch.setattr(ticketingd_messages, "ROOT", tmp_path)
    monkeypatch.setattr(ticketingd_messages, "TICKETINGD_MESSAGES", outdated)
    monkeypatch.setenv("CI", "true")
    with pytest.raises(SystemExit, match="is outdated"):
        ticketingd_messages.main()
