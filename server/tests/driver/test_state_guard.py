"""Tests that the server exits if an error occurs while it is updating dispatcher state.

This applies in every storage mode. Other errors must leave the server running.
"""

import socket
from collections.abc import Callable
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.cluster.serving import Serving
from ticketing_server.dispatcher.memory import MemoryDispatcher
from ticketing_server.driver.guard import guard
from ticketing_server.testing import ServerThread

from tests.plain_client import PlainClient

CALLED_BY: dict[str, Callable[[socket.socket], object]] = {
    "open": lambda client: None,
    "feed": lambda client: client.sendall(b"?"),
    "eof": lambda client: client.shutdown(socket.SHUT_WR),
    "close": lambda client: client.close(),
    "end_turn": lambda client: client.close(),
}
"""Maps each dispatcher method to the client action that triggers it."""
MODES = {"memory": MemoryDispatcher, "durable": Serving}


def broken(*_: object) -> None:
    raise ZeroDivisionError("for the test")


def settings(mode: str, folder: Path) -> dict[str, str]:
    data = {"data_dir": str(folder)} if mode == "durable" else {}
    return {"engine": "python", **data}


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("method", CALLED_BY)
def test_a_state_that_may_be_half_changed_serves_nobody(
    mode: str, method: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = ServerThread(**settings(mode, tmp_path))
    with monkeypatch.context() as patched:
        if method != "end_turn":
            patched.setattr(MODES[mode], method, broken)
        server.start()
    assert server._thread is not None
    with socket.create_connection(server.address, WAIT_S) as client:
        if method != "open":
            assert client.recv(1)
        if method == "end_turn":
            # A timer may begin a turn at any moment, so break this only once the client is in.
            server.call(lambda service: setattr(service.server.dispatcher, "_outputs", broken))
        CALLED_BY[method](client)
        server._thread.join(WAIT_S)
    assert server._service is not None
    assert server._service.exit_code == 1
    assert any("because of a bug: ZeroDivisionError" in line for line in server.log_lines)


@pytest.mark.parametrize("mode", MODES)
def test_an_exception_that_cannot_have_changed_the_state_does_not_stop_the_server(
    mode: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for method in ("counters", "key_row"):
        monkeypatch.setattr(MODES[mode], method, broken)
    with ServerThread(**settings(mode, tmp_path)) as server, PlainClient(server.address) as client:
        with pytest.raises(ZeroDivisionError):
            server.counters()
        with pytest.raises(ZeroDivisionError):
            server.call(lambda service: service.server.dispatcher.key_row(b"key"))
        loop = server.call(lambda service: service.server.loop)
        error = ZeroDivisionError("elsewhere")
        server.call(lambda service: service.log_bug(loop, {"exception": error}))
        client.hold(b"key")


def test_a_failure_is_reported_even_if_its_caller_swallows_the_exception() -> None:
    class Dispatcher:
        def change(self, by: int) -> int:
            return 1 // by

        def overview(self) -> int:
            return 1 // 0

    dispatcher = Dispatcher()
    told: list[Exception] = []
    guard(dispatcher, told.append)
    assert dispatcher.change(by=1) == 1
    with pytest.raises(ZeroDivisionError):
        dispatcher.overview()
    assert not told
    with pytest.raises(ZeroDivisionError) as raised:
        dispatcher.change(0)
    assert told == [raised.value]
