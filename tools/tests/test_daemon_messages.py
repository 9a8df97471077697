"""Tests that ticketingd's admin messages follow spec/admin.proto."""

from __future__ import annotations

from pathlib import Path

import pytest

from tools import daemon_messages


def test_the_messages_are_up_to_date() -> None:
    committed = daemon_messages.DAEMON_MESSAGES.read_text("utf-8")
    assert committed == daemon_messages.messages(), "run `./nox -s spec`, and commit what it writes"


def test_ci_refuses_an_outdated_file(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (outdated := tmp_path / "messages_gen.rs").write_text("")
    monkeypatch.setattr(daemon_messages, "ROOT", tmp_path)
    monkeypatch.setattr(daemon_messages, "DAEMON_MESSAGES", outdated)
    monkeypatch.setenv("CI", "true")
    with pytest.raises(SystemExit, match="is outdated"):
        daemon_messages.main()
