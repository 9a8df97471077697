"""Tests what only the Python tool does: its imports, its bugs, and what it asks of a server."""

import asyncio
import re
import subprocess
import sys
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S
from ticketing_server.admin.cli.errors import USAGE
from ticketing_server.admin.service.console import ConsoleActions
from ticketing_server.cluster import snapshot_file
from ticketing_server.driver.node_driver import NodeDriver
from ticketing_server.settings import hints
from ticketing_server.settings.secrets import Secret
from ticketing_server.testing import ServerThread
from ticketing_server.web.site import Request

from tests.programs.admin_tool import PYTHON_TOOL, at


def test_an_unexpected_exception_is_reported_in_one_line(monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(options: object) -> str:
        raise ZeroDivisionError("oh")

    monkeypatch.setattr("ticketing_server.admin.cli.online.status", broken)
    assert re.fullmatch(
        r"this is a bug, please report it: ZeroDivisionError: oh \(test_command.py:\d+,"
        r" version \S+\)",
        PYTHON_TOOL.refusal(1, "status"),
    )


def test_the_server_and_the_command_start_without_grpc() -> None:
    program = (
        "import sys, ticketing_server.cli, ticketing_server.serve, ticketing_server.testing;"
        "import ticketing_server.admin.cli.command;"
        "print([m for m in ('grpc', 'google.protobuf') if m in sys.modules])"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=WAIT_S
    )
    assert done.stdout.strip() == "[]"


def test_without_grpc_the_command_says_what_to_install() -> None:
    program = (
        "import sys; sys.modules['grpc'] = None;"
        "from ticketing_server.admin.cli.command import main; sys.exit(main(['status']))"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=WAIT_S
    )
    assert (done.returncode, done.stderr) == (
        USAGE,
        "ticketing-admin: the gRPC packages are not installed;"
        f" try: {hints.install_extra('admin')}\n",
    )


def test_a_backup_contains_the_index_that_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    backup, snapshot_now = tmp_path / "backup", NodeDriver.snapshot_now
    first = ServerThread(admin_listen="127.0.0.1:0", data_dir=str(tmp_path / "data"))
    with first as server, ticketing.sync.connect(server.url) as client:

        async def overtaken(driver: NodeDriver) -> bytes:
            file = await snapshot_now(driver)
            await asyncio.to_thread(lambda: client.acquire("later").release())
            return file

        client.acquire("key").release()
        monkeypatch.setattr(NodeDriver, "snapshot_now", overtaken)
        reported = PYTHON_TOOL.from_json("snapshot", str(backup), *at(server))["state"]
    meta, _ = snapshot_file.decode(backup.read_bytes())
    assert reported["index"] <= meta.index


def test_a_server_that_is_not_ready_says_why() -> None:
    with ServerThread(admin_listen="127.0.0.1:0") as server:
        assert "\nticketing_ready 1.0" in server.get("/metrics")
        server.call(lambda service: setattr(service.state, "draining", True))
        assert "\nticketing_ready 0.0" in server.get("/metrics")
        assert re.search(r"\nnot ready +draining\n", PYTHON_TOOL.output("status", *at(server)))


def test_beyond_loopback_actions_need_tls() -> None:
    actions = ConsoleActions(None, (Secret("ops", b"a-secret"),))  # type: ignore[arg-type]
    headers = {
        "host": "10.0.0.1:5228",
        "origin": "http://10.0.0.1:5228",
        "authorization": "Bearer a-secret",
    }
    request = Request("POST", "/console/drain?reason=r", headers, is_local=False)
    answer = asyncio.run(actions.answer("drain", request))
    assert answer.status == 403
    assert b"TLS" in answer.body
