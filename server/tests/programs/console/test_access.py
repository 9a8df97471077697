"""Tests who may see /status and the console."""

import ctypes
import os
import re
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPResponse
from pathlib import Path
from typing import Any

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.web.assets import load_assets
from ticketing_server.web.site import Response

from tests.programs.servers import CONSOLE, Server

TOKEN = "0123456789abcdef"
FAR = "192.0.2.1"
IN_NAMESPACE = f'ip link set lo up && ip address add {FAR} dev lo && exec "$@"'


def socket_in_namespace_of(pid: int) -> socket.socket:
    """Return a socket in the network namespace of a process."""

    def enter() -> socket.socket:
        with Path(f"/proc/{pid}/ns/net").open() as namespace:
            assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
        return socket.socket()

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(enter).result()


class Pages:
    """A server on loopback, and one beyond it, each started by its first request."""

    def __init__(self, program: list[str], stack: ExitStack, **settings: str) -> None:
        self._program, self._stack, self._settings = program, stack, settings
        self._servers: dict[bool, Server] = {}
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
            before = [] if local else ["unshare", "--net", "sh", "-c", IN_NAMESPACE, "sh"]
            server = Server([*before, *self._program], http_listen=f"{host}:0", **self._settings)
            self._servers[local] = self._stack.enter_context(closing(server))
            server.start()
        server = self._servers[local]
        made = self._stack.enter_context(
            socket.socket() if local else socket_in_namespace_of(server.pid)
        )
        made.settimeout(WAIT_S)
        made.connect((host, server.address_of("http-listen")[1]))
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


@pytest.fixture(scope="module")
def pages(program: list[str]) -> Iterator[Pages]:
    """Servers without a token, for the tests that don't read their logs."""
    with ExitStack() as stack:
        yield Pages(program, stack, **CONSOLE)


@pytest.fixture
def guarded(program: list[str], stack: ExitStack, tmp_path: Path) -> Pages:
    (tmp_path / "token").write_text(TOKEN)
    return Pages(program, stack, http_token_file=str(tmp_path / "token"), allow_plaintext="on")


class TestHost:
    @pytest.mark.parametrize(
        "host",
        ["localhost", "LOCALHOST:5228", "127.0.0.1", "127.0.0.1:1", "[::1]:5228", "10.0.0.9:1"],
    )
    def test_own_names_and_plain_addresses(self, pages: Pages, host: str) -> None:
        assert pages.get("/healthz", host=host).status == 200

    @pytest.mark.parametrize(
        "host",
        [
            "evil.example",
            "evil.example:5228",
            "127.0.0.1.evil.example",
            "[localhost].evil.example",
            "[::1].evil.example",
            "localhost:80.evil.example",
            "",
            "a:b:c",
        ],
    )
    def test_foreign_ones_see_no_keys(self, pages: Pages, host: str) -> None:
        for path in ["/", "/status?x=1", "/console/keys", "/console/main.js"]:
            assert pages.get(path, host=host).status == 421

    def test_each_foreign_one_is_logged(self, program: list[str], stack: ExitStack) -> None:
        pages = Pages(program, stack, **CONSOLE)
        for host in ("evil.example", ""):
            self.test_foreign_ones_see_no_keys(pages, host)
        assert pages.denied == ["foreign_host"] * 8

    def test_scrapers_and_probes_may_use_any_name(self, pages: Pages) -> None:
        for path in ("/metrics", "/healthz", "/readyz"):
            assert pages.get(path, host="ticketing.prod.svc:5228").status == 200

    def test_configured_names(self, program: list[str], stack: ExitStack) -> None:
        named = Pages(program, stack, http_host="locks.example.com")
        assert named.get("/", host="Locks.Example.com:80").status == 200

    def test_a_foreign_name_is_escaped_in_the_answer(self, pages: Pages) -> None:
        body = pages.get("/", host="x<script>\x1b").body
        assert b"\x1b" not in body


def test_an_unknown_path_is_not_found(pages: Pages) -> None:
    assert pages.get("/admin").status == 404
    assert pages.get("/../etc/passwd").status == 404


@pytest.mark.parametrize("method", ["POST", "PUT", "DELETE", "OPTIONS", "TRACE"])
def test_nothing_can_be_changed(pages: Pages, method: str) -> None:
    answer = pages.get("/status", method=method)
    assert answer.status == 405
    assert ("Allow", "GET, HEAD") in answer.headers


def test_only_the_probes_answer_options(pages: Pages) -> None:
    """HAProxy's health check sends OPTIONS unless it is given a method."""
    for path, status in (("/healthz", 200), ("/readyz", 200), ("/readyz?wait_for_peers_s=x", 400)):
        answer, refusal = pages.get(path, method="OPTIONS"), pages.get(path, method="POST")
        assert (answer.status, answer.body) == (status, pages.get(path).body)
        assert (refusal.status, refusal.body) == (405, b"Use GET, HEAD or OPTIONS.\n")
        for each in (answer, refusal):
            assert ("Allow", "GET, HEAD, OPTIONS") in each.headers
    for path in ("/metrics", "/", "/console/keys"):
        refusal = pages.get(path, method="OPTIONS")
        assert (refusal.status, dict(refusal.headers)["Allow"]) == (405, "GET, HEAD")


def test_a_query_is_ignored(pages: Pages) -> None:
    assert pages.get("/status?x=1").status == 200


@pytest.mark.parametrize("path", ["/status", "/console/keys"])
def test_beyond_loopback_without_a_token_it_is_refused(pages: Pages, path: str) -> None:
    answer = pages.get(path, local=False)
    assert answer.status == 403
    assert b"--http-token-file" in answer.body


@pytest.mark.parametrize("header", ["forwarded", "x-forwarded-for", "x-real-ip"])
def test_behind_a_proxy_without_a_token_it_is_refused(
    guarded: Pages, pages: Pages, header: str
) -> None:
    added: dict[str, Any] = {header: "10.0.0.9"}
    assert pages.get("/status", **added).status == 403
    assert guarded.get("/status", **added).status == 401


def test_beyond_loopback_it_needs_the_token(guarded: Pages) -> None:
    assert guarded.get("/status", local=False, authorization=f"Bearer {TOKEN}").status == 200
    assert guarded.get("/status", local=False, authorization=f"bearer {TOKEN}").status == 200
    for wrong in (f"Bearer {TOKEN}x", "Bearer", f"Basic {TOKEN}", TOKEN, "Bearer \xff", ""):
        assert guarded.get("/status", local=False, authorization=wrong).status == 401
    assert guarded.denied == ["unauthorized"] * 6


def test_other_machines_see_no_keys_in_plain_text(program, stack, tmp_path):
    (tmp_path / "token").write_text(TOKEN)
    pages = Pages(program, stack, http_token_file=str(tmp_path / "token"))
    for path in ("/", "/status", "/console/keys"):
        answer = pages.get(path, local=False, authorization=f"Bearer {TOKEN}")
        assert (answer.status, b"ssh -L" in answer.body) == (403, True)
        assert pages.get(path, authorization=f"Bearer {TOKEN}").status == 200
    for path in ("/metrics", "/healthz", "/readyz"):
        assert pages.get(path, local=False).status == 200


def test_plain_text_needs_the_token_too(program, stack):
    pages = Pages(program, stack, allow_plaintext="on", **CONSOLE)
    assert pages.get("/status", local=False).status == 403


def test_if_clients_need_a_secret_so_does_this_machine(program, stack):
    no_token = {"TICKETING_HTTP_TOKEN_FILE": ""}
    pages = Pages(program, stack, secret=TOKEN * 2, env=no_token, **CONSOLE)
    for path in ("/status", "/console/keys"):
        answer = pages.get(path)
        assert (answer.status, b"--http-token-file" in answer.body) == (403, True)
    for path in ("/metrics", "/healthz", "/readyz"):
        assert pages.get(path).status == 200


def test_a_token_is_asked_for_on_loopback_too(guarded: Pages) -> None:
    """The access token is required even for loopback connections.

    Such a connection may come from a local proxy that is forwarding a remote request.
    """
    assert guarded.get("/status").status == 401
    assert guarded.get("/console/keys").status == 401
    assert guarded.get("/status", authorization=f"Bearer {TOKEN}").status == 200


def test_other_pages_do_not_need_it(guarded: Pages) -> None:
    for path in ("/", "/metrics", "/healthz", "/readyz"):
        assert guarded.get(path, local=False).status == 200


def test_the_names_that_need_no_setting(program: list[str], stack: ExitStack) -> None:
    named = Pages(program, stack, http_host="locks")
    for host in ("LOCALHOST.:1", "10.0.0.9", "[::1]:1", socket.gethostname()):
        answer = named.get("/status", host=host)
        assert (answer.status, answer.content_type) == (200, "application/json"), host


def test_the_console_has_the_files_of_the_reference(pages: Pages) -> None:
    for path, asset in load_assets().items():
        answer = pages.get(path)
        assert (answer.body, answer.content_type) == (asset.body, asset.content_type), path
        assert {*asset.headers, ("Referrer-Policy", "no-referrer")} <= set(answer.headers)


def test_the_console_asks_with_get_and_acts_with_post_on_its_own_machine(guarded: Pages) -> None:
    wrong_method = guarded.get("/console/release")
    assert (wrong_method.status, dict(wrong_method.headers)["Allow"]) == (405, "POST")
    assert guarded.get("/console/keys", method="POST").status == 405
    assert guarded.get("/console/dashboard.html").status == 404
    assert guarded.get("/console/drain", method="POST", host="evil.example").status == 421
    far = guarded.get("/console/drain", method="POST", local=False, authorization=f"Bearer {TOKEN}")
    assert (far.status, b"need TLS" in far.body) == (403, True)


def test_only_the_status_needs_the_token_and_says_so(guarded: Pages) -> None:
    assert [guarded.get(path).status for path in ("/metrics", "/healthz", "/readyz")] == [200] * 3
    assert ("WWW-Authenticate", 'Bearer realm="ticketing"') in guarded.get("/status").headers


def test_a_second_host_header_hides_no_foreign_name(pages: Pages) -> None:
    assert pages.get("/status", host="localhost", Host="evil.example").status == 400
