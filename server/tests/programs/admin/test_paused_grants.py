"""Tests that a server which grants nothing says so wherever an operator looks."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from ticketing_server.admin.cli.command import main as admin
from ticketing_server.testing import ServerThread

from tests.programs.settings.test_start import eventually

Capture = pytest.CaptureFixture[str]


def check(server: ServerThread, capsys: Capture, reason: str, why: str, seconds: int) -> None:
    paused = json.loads(server.get("/status"))["grants_paused"]
    assert paused["reason"] == reason
    assert seconds - 600 < paused["left_s"] <= seconds
    assert why in paused["text"]
    health = json.loads(server.get("/console/overview"))["health"]
    assert health["level"] == "bad"
    assert re.match(rf"Grants are paused for another \d.*{why}", health["text"])
    line = rf'^ticketing_grants_paused_seconds{{reason="{reason}"}} (\S+)$'
    (left_s,) = re.findall(line, server.get("/metrics"), re.MULTILINE)
    assert seconds - 600 < float(left_s) <= seconds
    at = ("--address", server.values("admin-listen")[0])
    capsys.readouterr()
    assert admin(["status", *at]) == 0
    assert re.search(rf"\ngrants paused +for another \d.*{why}", capsys.readouterr().out)
    assert admin(["status", "--json", *at]) == 0
    paused = json.loads(capsys.readouterr().out)["grants_paused"]
    assert paused["reason"] == reason
    assert seconds - 600 < paused["left_ms"] / 1_000 <= seconds


def test_during_the_restart_grace(capsys: Capture) -> None:
    with ServerThread(restart_grace="1h30m", admin_listen="127.0.0.1:0") as server:
        check(server, capsys, "restart_grace", "--restart-grace", 5_400)


def test_after_a_restore(capsys: Capture, tmp_path: Path) -> None:
    backup, new = str(tmp_path / "backup"), str(tmp_path / "new")
    with ServerThread(data_dir=str(tmp_path / "old"), admin_listen="127.0.0.1:0") as server:
        eventually(lambda: not json.loads(server.get("/status")).get("not_ready"), "not ready")
        assert admin(["snapshot", backup, "--address", server.values("admin-listen")[0]]) == 0
    assert admin(["restore", "--snapshot", backup, "--data-dir", new]) == 0
    with ServerThread(data_dir=new, admin_listen="127.0.0.1:0") as server:
        eventually(lambda: not json.loads(server.get("/status")).get("not_ready"), "not ready")
        check(server, capsys, "restore", "restore", 86_400)


def test_the_pause_ends() -> None:
    with ServerThread(restart_grace="1ms") as server:
        eventually(lambda: json.loads(server.get("/status"))["grants_paused"] is None, "paused")
        assert 'ticketing_grants_paused_seconds{reason="restart_grace"} 0.0' in server.get(
            "/metrics"
        )
        assert "paused" not in json.loads(server.get("/console/overview"))["health"]["text"]


def test_a_server_that_is_not_ready_says_why(capsys: Capture) -> None:
    with ServerThread(admin_listen="127.0.0.1:0") as server:
        assert "\nticketing_ready 1.0" in server.get("/metrics")
        server.call(lambda service: setattr(service.state, "draining", True))
        assert "\nticketing_ready 0.0" in server.get("/metrics")
        assert admin(["status", "--address", server.values("admin-listen")[0]]) == 0
        assert re.search(r"\nnot ready +draining\n", capsys.readouterr().out)
