"""Tests that a server which grants nothing says so wherever an operator looks."""

import json
import re
from pathlib import Path

from ticketing_conformance.polling import eventually

from tests.patience import wait_until_ready
from tests.programs.admin_tool import Tool, at, back_up
from tests.programs.servers import CONSOLE, Server, gauge, status


def check(tool: Tool, server: Server, reason: str, why: str, seconds: int) -> None:
    paused = status(server)["grants_paused"]
    assert paused["reason"] == reason
    assert seconds - 600 < paused["left_s"] <= seconds
    assert why in paused["text"]
    health = json.loads(server.get("/console/overview"))["health"]
    assert health["level"] == "bad"
    assert re.match(rf"Grants are paused for another \d.*{why}", health["text"])
    line = rf'^ticketing_grants_paused_seconds{{reason="{reason}"}} (\S+)$'
    (left_s,) = re.findall(line, server.get("/metrics"), re.MULTILINE)
    assert seconds - 600 < float(left_s) <= seconds
    assert re.search(rf"\ngrants paused +for another \d.*{why}", tool.output("status", *at(server)))
    paused = tool.from_json("status", *at(server))["grants_paused"]
    assert paused["reason"] == reason
    assert seconds - 600 < paused["left_ms"] / 1_000 <= seconds


def test_during_the_restart_grace(program: list[str], tool: Tool) -> None:
    with Server(program, **CONSOLE, restart_grace="1h30m", admin_listen="127.0.0.1:0") as server:
        check(tool, server, "restart_grace", "--restart-grace", 5_400)


def test_after_a_restore(program: list[str], tool: Tool, tmp_path: Path) -> None:
    backup, new = str(tmp_path / "backup"), str(tmp_path / "new")
    with Server(
        program, **CONSOLE, data_dir=str(tmp_path / "old"), admin_listen="127.0.0.1:0"
    ) as server:
        back_up(server, Path(backup))
    assert tool.run(["restore", "--snapshot", backup, "--data-dir", new]) == 0
    with Server(program, **CONSOLE, data_dir=new, admin_listen="127.0.0.1:0") as server:
        wait_until_ready(server)
        check(tool, server, "restore", "restore", 86_400)


def test_the_pause_ends(program: list[str]) -> None:
    with Server(program, **CONSOLE, restart_grace="1ms") as server:
        eventually(lambda: status(server)["grants_paused"] is None, "paused")
        assert gauge(server, 'grants_paused_seconds{reason="restart_grace"}') == 0
        assert "paused" not in json.loads(server.get("/console/overview"))["health"]["text"]
