"""Runs the reference's tests of who may see /status and the console against ticketingd."""

from __future__ import annotations

import ctypes
import os
import re
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPResponse
from pathlib import Path

import pytest
from ticketing_server.testing import ServerProcess
from ticketing_server.web.assets import load_assets
from ticketing_server.web.site import Response

from tests.patience import WAIT_S, eventually
from tests.web import test_http
from tests.web.test_http import TOKEN

pytestmark = pytest.mark.slow

FAR = "192.0.2.1"
IN_NAMESPACE = f'ip link set lo up && ip address add {FAR} dev lo && exec "$@"'


def socket_beside(pid: int) -> socket.socket:
    """Return a socket in the network namespace of a process."""

    def enter() -> socket.socket:
        with Path(f"/proc/{pid}/ns/net").open() as namespace:
            assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
        return socket.socket()

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(enter).result()


class Pages:
    """Stands in for `http_pages.Pages`."""

    program: str
    folder: Path
    stack: ExitStack

    def __init__(self, token: str = "", names: tuple[str, ...] = ("localhost",)) -> None:
        self._settings = {"http_host": ",".join(names)}
        if token:
            (self.folder / "token").write_text(token)
            self._settings = {"http_token_file": str(self.folder / "token")}
        self._servers: dict[bool, ServerProcess] = {}
        self._denials = 0

    @property
    def denied(self) -> list[str]:
        def logged() -> list[str]:
            log = "".join(server.log for server in self._servers.values())
            return re.findall(r"warning http_(\w+) path=/\S* host=", log)

        eventually(lambda: len(logged()) >= self._denials, "a log line for each denial")
        return logged()

    def _connect(self, local: bool) -> socket.socket:
        if not local and os.geteuid() != 0:
            pytest.skip("a network namespace needs root")
        host = "127.0.0.1" if local else FAR
        if local not in self._servers:
            server = ServerProcess(http_listen=f"{host}:0", **self._settings)
            before = [] if local else ["unshare", "--net", "sh", "-c", IN_NAMESPACE, "sh"]
            server.program = [*before, self.program]
            self._servers[local] = self.stack.enter_context(closing(server))
            server.start()
        server = self._servers[local]
        made = self.stack.enter_context(socket.socket() if local else socket_beside(server.pid))
        made.settimeout(WAIT_S)
        made.connect((host, int(server.values("http-listen")[0].rpartition(":")[2])))
        return made

    def get(
        self, path: str, *, method: str = "GET", local: bool = True, **headers: str
    ) -> Response:
        lines = [f"{name}: {value}\r\n" for name, value in ({"host": "[::1]"} | headers).items()]
        connection = self._connect(local)
        connection.sendall(f"{method} {path} HTTP/1.1\r\n{''.join(lines)}\r\n".encode("latin-1"))
        with HTTPResponse(connection, method=method) as answer:
            answer.begin()
            self._denials += answer.status in (401, 421)
            kind, all_headers = answer.headers["content-type"], tuple(answer.getheaders())
            return Response(answer.status, answer.read(), kind, all_headers)


@pytest.fixture(autouse=True)
def _use_ticketingd(
    program: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[None]:
    monkeypatch.setattr(test_http, "Pages", Pages)
    with ExitStack() as Pages.stack:
        Pages.program, Pages.folder = program, tmp_path
        yield


TestHost = test_http.TestHost


class TestAccess:
    _pages, _status = test_http.TestPages, test_http.TestStatus
    test_what_is_not_there = _pages.test_what_is_not_there
    test_nothing_can_be_changed = _pages.test_nothing_can_be_changed
    test_a_query_is_ignored = _pages.test_a_query_is_ignored
    test_other_pages = _status.test_other_pages_do_not_need_it
    test_beyond_loopback = _status.test_beyond_loopback_without_a_token_it_is_refused
    test_behind_a_proxy = _status.test_behind_a_proxy_without_a_token_it_is_refused
    test_the_token_beyond_loopback = _status.test_beyond_loopback_it_needs_the_token
    test_the_token_on_loopback = _status.test_a_token_is_asked_for_on_loopback_too


@pytest.mark.parametrize("host", ["LOCALHOST.:1", "10.0.0.9", "[::1]:1", socket.gethostname()])
def test_the_names_that_need_no_setting(host: str) -> None:
    answer = Pages(names=("locks",)).get("/status", host=host)
    assert (answer.status, answer.content_type) == (200, "application/json")


def test_the_console_has_the_files_of_the_reference() -> None:
    pages = Pages()
    for path, asset in load_assets().items():
        answer = pages.get(path)
        assert (answer.body, answer.content_type) == (asset.body, asset.content_type), path
        assert {*asset.headers, ("Referrer-Policy", "no-referrer")} <= set(answer.headers)


def test_the_console_asks_with_get_and_acts_with_post_on_its_own_machine() -> None:
    pages = Pages(token=TOKEN)
    wrong_method = pages.get("/console/release")
    assert (wrong_method.status, dict(wrong_method.headers)["Allow"]) == (405, "POST")
    assert pages.get("/console/keys", method="POST").status == 405
    assert pages.get("/console/dashboard.html").status == 404
    assert pages.get("/console/drain", method="POST", host="evil.example").status == 421
    far = pages.get("/console/drain", method="POST", local=False, authorization=f"Bearer {TOKEN}")
    assert (far.status, b"need TLS" in far.body) == (403, True)


def test_only_the_status_needs_the_token_and_says_so() -> None:
    pages = Pages(token=TOKEN)
    assert [pages.get(path).status for path in ("/metrics", "/healthz", "/readyz")] == [200] * 3
    assert ("WWW-Authenticate", 'Bearer realm="ticketing"') in pages.get("/status").headers


def test_a_second_host_header_hides_no_foreign_name() -> None:
    assert Pages().get("/status", host="localhost", Host="evil.example").status == 400
