"""Tests limits, readers and `ticketing inspect`, and what the command says about a key in use."""

import json
import socket
from typing import Any

import pytest
import ticketing.sync
from scripted import welcome
from server_side import decode_request, encode_reply
from shell import Run, finish, running
from ticketing import ConnectionFailedError, HeldError, Inspection, WaitTimeoutError
from ticketing._cli.waiting import _holders
from ticketing._contention.conflicts import find_conflict
from ticketing._inspection import inspection_of
from ticketing._wire import constants_gen as c
from ticketing.errors import caused_by
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerThread

from tools.testing.scripted_server import ScriptedServer, read_frame

CRON = ("-n", "-q", "-E", "0", "--", "echo", "ran")


def test_shared_and_limited_runs_hold_a_key_together_up_to_the_limit(server: ServerThread) -> None:
    with (
        ticketing.sync.connect(server.url, name="web 1") as client,
        running(server.url, "k", "--shared", script="read go"),
    ):
        reference = finish(server.url, "acquire", "k", "--limit", "2").stdout.strip()
        with client.adopt(reference):
            assert [holder.limit for holder in client.inspect("k").holders] == [None, 2]
            done = finish(server.url, "run", "k", "--limit=3", "-n", "--", "true")
            assert done.returncode == 75
            assert done.stderr.startswith("ticketing: 'k' is not available: it is held by '")
            done = finish(server.url, "run", "free", "k", *CRON)
            assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


def test_inspect_lists_the_holders_as_text_and_json(server: ServerThread) -> None:
    with ticketing.sync.connect(server.url, name="請求 \u202e") as client:
        tickets = [client.acquire("k", shared=True) for _ in range(17)]
        token, label = tickets[0].token, f"請求 \u202e;python/{ticketing.__version__}"
        lines = finish(server.url, "inspect", "k", PYTHONIOENCODING="utf-8").stdout.splitlines()
        assert (lines[0], lines[-1]) == ("'k' has 17 holders and 0 waiters", "and 1 more")
        assert lines[2].split()[:2] == [str(token), "shared"]
        assert lines[2].endswith(label.replace("\u202e", r"\xe2\x80\xae"))
        assert r"\u8acb" in finish(server.url, "inspect", "k", PYTHONIOENCODING="ascii").stdout
        found = json.loads(finish(server.url, "inspect", "k", "--json").stdout)
        first, *others = found.pop("holders")
        assert found == {"key": "k", "holder_count": 17, "waiter_count": 0, "paused_ms": 0}
        assert (len(others), 0 < first.pop("remaining_ms") <= 30_000) == (15, True)
        assert first == {
            "token": str(token),
            "limit": None,
            "shared": True,
            "label": label,
            "name": "請求 \u202e",
        }


def test_a_run_says_who_it_waits_for(server: ServerThread) -> None:
    with ticketing.sync.connect(server.url, name="web 1") as client, client.acquire("b"):
        quiet = Run(server.url, ["b", "-q"], "true")
        eventually(lambda: server.counters().waiters_attached == 1)
        run = Run(server.url, ["a", "b"], "true")
        assert run.process.stderr is not None
        output = run.process.stderr.readline()
        assert output == "ticketing: waiting for 'a', 'b': 'b' is held by 'web 1'\n"
    assert (quiet.end(), run.end()[0]) == ((0, ""), 0)


def test_paused_grants_are_no_conflict() -> None:
    with ServerThread(restart_grace="1h") as paused:
        for words in (
            ("run", "注文/42", "b", *CRON),
            ("acquire", "注文/42", "-w", "10ms", "-E", "0"),
        ):
            done = finish(paused.url, *words)
            assert (done.returncode, done.stdout) == (69, "")
            assert "ticketing: '注文/42'" in done.stderr
            assert "paused grants" in done.stderr
            assert "a trial server skips this with --data-dir off --restart-grace 0" in done.stderr


def test_a_refused_inspection_leaves_the_wait_alone_but_is_no_conflict() -> None:
    def next_request(connection: socket.socket) -> dict[str, Any]:
        name, fields = decode_request(read_frame(connection))
        asked.append(name)
        return fields

    def refuse_inspect(connection: socket.socket) -> None:
        error = {"code": c.ERROR_UPGRADE_PENDING, "text": b"the upgrade is not complete"}
        connection.sendall(encode_reply("error", next_request(connection) | error))

    def script(connection: socket.socket) -> None:
        welcome(connection)
        acquire = next_request(connection)
        refuse_inspect(connection)
        connection.sendall(encode_reply("timed_out", acquire))
        refuse_inspect(connection)
        read_frame(connection)

    asked: list[str] = []
    with ScriptedServer(script) as upgrading:
        done = finish(upgrading.url, "run", "k", "-w", "1h", "--", "true")
    assert (done.returncode, asked) == (64, ["acquire", "inspect", "inspect"])
    assert done.stderr.count("\n") == 1
    assert "the upgrade is not complete" in done.stderr


class _Answers:
    """A client whose calls have the given results, in order."""

    def __init__(self, *results: Any) -> None:
        self.results = list(results)

    def inspect(self, _key: str = "") -> Any:
        if isinstance(result := self.results.pop(0), Exception):
            raise result
        return result

    def judge(self, limit: int | None = 1, error: WaitTimeoutError | None = None) -> Any:
        try:
            return find_conflict(self, ["k"], limit, error or HeldError(), self.inspect)  # type: ignore[arg-type]
        finally:
            assert self.results == []


def held(*limits: int, paused_ms: int = 0) -> Inspection:
    return inspection_of(len(limits), 0, paused_ms, [(1, limit, 1, "") for limit in limits])


def test_holders_without_a_name_are_counted() -> None:
    """`ticketing acquire` leaves such holders."""
    assert _holders({"k": held(1)}) == "it is held by a client that is not connected"
    assert _holders({"k": held(2, 2)}) == "it is held by 2 clients that are not connected"
    mixed = inspection_of(3, 0, 0, [(1, 3, 1, label) for label in ("", "web;go/1", "")])
    assert _holders({"k": mixed}) == "it is held by 'web' and 2 more"


def test_a_pause_that_ends_before_the_inspection_is_no_conflict() -> None:
    assert _Answers(held(), "ticket").judge() == "ticket"
    assert _Answers(held(3, 3), "ticket").judge(limit=3) == "ticket"
    assert _Answers(held(0xFFFF), "ticket").judge(limit=None) == "ticket"
    assert _Answers(held(2, 3)).judge(limit=None) == {"k": held(2, 3)}
    assert _Answers(held(), HeldError(), held(1)).judge() == {"k": held(1)}
    with pytest.raises(ConnectionFailedError, match="another 2 s"):
        _Answers(held(), HeldError(), held(paused_ms=1_001)).judge()
    with pytest.raises(ConnectionFailedError, match="paused"):
        _Answers(held(1, paused_ms=1)).judge()


def test_a_wait_that_ends_without_a_server_is_no_conflict() -> None:
    with pytest.raises(ConnectionFailedError, match="refused"):
        _Answers().judge(error=caused_by(WaitTimeoutError(), ConnectionFailedError("refused")))
    with pytest.raises(ConnectionFailedError, match="no answer"):
        _Answers(ticketing.ReplyTimeoutError("no answer")).judge()
