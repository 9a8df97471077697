"""Tests the calls of the admin command, against a scripted Connect server."""

import threading
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli import calls
from ticketing_server.admin.cli.errors import NO_ANSWER, REFUSED

from tests.programs.admin.scripted_port import STATE, STATUS, response, scripted
from tests.programs.admin_tool import Tool
from tests.programs.marks import only_python
from tests.programs.servers import Server


@pytest.fixture(autouse=True)
def _patient_with_connect(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(calls, "_HEAD_START_S", WAIT_S)


def test_an_action_without_an_answer_is_not_repeated(tool: Tool) -> None:
    with scripted(STATUS, b"") as (where, called):
        said = tool.refusal(NO_ANSWER, "drain", "--address", where)
    assert said.startswith(f"{where} went away before it finished answering")
    assert called == ["Status", "Drain"]


def test_a_refused_status_stops_the_command(tool: Tool) -> None:
    denied = response(401, "json", b'{"code": "unauthenticated", "message": "no\\u001b"}')
    with scripted(denied) as (where, called):
        assert tool.refusal(REFUSED, "drain", "--address", where) == r"no\x1b"
    assert called == ["Status"]


def test_a_backup_without_its_last_envelope_is_not_kept(tool: Tool, tmp_path: Path) -> None:
    message = pb.TakeSnapshotResponse(state=STATE, size=4, data=b"file").SerializeToString()
    cut = response(200, "connect+proto", len(message).to_bytes(5) + message)
    with scripted(STATUS, cut) as (where, _):
        tool.refusal(NO_ANSWER, "snapshot", str(tmp_path / "backup"), "--address", where)
    assert list(tmp_path.iterdir()) == []


def test_a_release_goes_through_all_pages_and_skips_a_ticket_that_has_ended(tool: Tool) -> None:
    def page(token: int, key: bytes, after: int | None) -> bytes:
        tickets = [pb.Ticket(token=token, keys=[key])]
        listed = pb.ListTicketsResponse(tickets=tickets, next_after=after)
        return response(200, "proto", listed.SerializeToString())

    pages = (page(1, b"b/1", 1), page(2, b"c/1", 2), page(3, b"b/2", None))
    ended, released = response(404, "json", b'{"code": "not_found"}'), response(200, "proto", b"")
    with scripted(STATUS, *pages, ended, released) as (where, called):
        text = tool.output("release-prefix", "b/", "--yes", "--address", where)
    assert text.endswith("\nreleased 1 ticket under b/\n")
    assert called == ["Status", *3 * ["ListTickets"], *2 * ["ForceRelease"]]


def test_an_answer_that_is_cut_short_is_no_success(tool: Tool) -> None:
    whole = response(200, "proto", pb.DrainResponse(state=STATE).SerializeToString())
    for answer in (whole[:20], whole[: -STATE.ByteSize() - 2], response(502, "xml", b"")):
        with scripted(STATUS, answer) as (where, _):
            assert "may or may not" in tool.refusal(NO_ANSWER, "drain", "--address", where)


def test_connect_ignores_proxy_variables(tool: Tool, monkeypatch: pytest.MonkeyPatch) -> None:
    with scripted() as (proxy, _), scripted(STATUS, STATUS) as (where, _):
        for name in ("http_proxy", "https_proxy", "all_proxy"):
            monkeypatch.setenv(name, f"http://{proxy}")
        monkeypatch.setenv("no_proxy", "")
        tool.output("status", "--address", where)


@only_python("ticketingd has no gRPC.")
def test_grpc_is_used_while_connect_hangs(
    program: list[str], tool: Tool, monkeypatch: pytest.MonkeyPatch
) -> None:
    over = threading.Event()
    monkeypatch.setattr(calls, "_HEAD_START_S", 0.0)
    monkeypatch.setattr(calls, "discover", lambda *_: over.wait() and None)
    with Server(program, admin_listen="127.0.0.1:0") as server:
        tool.output("drain", "--address", server.values("admin-listen")[0])
        assert server.wait() == 0
    over.set()
    assert server.log.count("admin_call") == 1
