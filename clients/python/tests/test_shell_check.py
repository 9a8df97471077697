"""Tests `ticketing check` against real servers and clusters."""

import json
import select
import signal
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import ticketing.sync
from scripted import welcome
from server_side import decode_request, encode_reply
from shell import COMMAND, environment, finish
from ticketing import _options
from ticketing._cli import check as check_module
from ticketing._cli import connection as connection_module
from ticketing._cli import survey
from ticketing._cli.main import main
from ticketing._core.urls import Endpoint, parse_url
from ticketing._wire import constants_gen as c
from ticketing_conformance.polling import eventually
from ticketing_server.testing import (
    ClusterProcesses,
    ServerThread,
    make_certificates,
)
from waiting import LONG, assert_empty

from tools.testing.scripted_server import ScriptedServer, read_frame

SECRET = "the secret of these tests"
type Found = dict[str, Any]
type Check = Callable[..., tuple[int, Found]]


@pytest.fixture
def check(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Check:
    """Run `ticketing check --json` in this process, and return its exit code and its output."""
    monkeypatch.setattr(check_module, "interrupt_on_signals", lambda: None)

    def run(url: str, **variables: object) -> tuple[int, Found]:
        with monkeypatch.context() as patch:
            for name, value in {"URL": url, **variables}.items():
                patch.setenv(f"TICKETING_{name}", str(value))
            code = main(["check", "--json"])
        found = json.loads(capsys.readouterr().out)
        assert found["ok"] == (code == 0) == (not found["problems"])
        return code, found

    return run


@pytest.fixture
def refusing() -> Iterator[str]:
    """An address that refuses connections, and that no other program can take."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


@pytest.fixture
def silent() -> Iterator[str]:
    """An address that accepts connections and says nothing."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def column(found: Found, name: str) -> list[Any]:
    return [row[name] for row in found["addresses"]]


def address_of(server: ServerThread) -> str:
    return server.url.partition("://")[2]


def test_a_healthy_server_gets_a_row_and_grants_one_key(server: ServerThread) -> None:
    before = server.counters().grants_immediate
    done = finish(server.url, "check")
    assert (done.returncode, done.stderr) == (0, "")
    head, row, last = done.stdout.splitlines()
    assert " ".join(head.split()) == (
        "ENDPOINT ADDRESS LOOK-UP CONNECTION TLS SECRET ROLE FINGERPRINT ROUND TRIP PAUSE KEY"
    )
    assert row.startswith(address_of(server))
    assert {"accepted", "single", "000000000000", "none", "released"} <= set(row.split())
    assert last.startswith("took and released 'ticketing-check/")
    assert server.counters().grants_immediate == before + 1
    assert server.counters().tickets == 0


def test_a_wrong_endpoint_fails_beside_one_that_works(server: ServerThread, refusing: str) -> None:
    done = finish(f"{server.url},{refusing}", "check")
    assert done.returncode == 69
    assert ["FAILED" in line for line in done.stdout.splitlines()] == [False, False, True, False]
    assert f"{refusing}: connection refused" in done.stderr


def test_a_failure_of_the_default_address_says_that_the_url_is_unset(
    check: Check, refusing: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """REQ-URL-UNSET"""
    hint = "; TICKETING_URL is unset, so the client tried the default address"
    with ServerThread(SECRET) as server:
        for url, expected in ((f"ticketing://{refusing}", 69), (server.url, 77)):
            monkeypatch.setattr(_options, "DEFAULT_TARGET", parse_url(url))
            code, found = check("")
            assert (code, found["problems"][0].endswith(hint)) == (expected, True)
            assert hint not in check(url)[1]["problems"][0]


def test_a_wrong_setting_is_a_usage_error() -> None:
    done = finish("http://127.0.0.1:1", "check")
    assert (done.returncode, done.stdout) == (64, "")
    assert "the URL begins with http://" in done.stderr


def test_two_single_servers_are_separate_services(server: ServerThread, check: Check) -> None:
    with ServerThread(max_lease="5s") as other:
        code, found = check(f"{server.url},{address_of(other)}")
        assert other.counters().tickets == server.counters().tickets == 0
    assert code == 69
    assert column(found, "fingerprint") == ["0" * 64] * 2
    (problem,) = found["problems"]
    assert problem.startswith(f"{address_of(server)} and {address_of(other)} are separate services")


def test_a_single_server_under_two_names_fails_as_it_does_for_clients(
    server: ServerThread, check: Check, monkeypatch: pytest.MonkeyPatch
) -> None:
    """REQ-SERVICE-SINGLE"""
    monkeypatch.setattr(survey, "resolve", lambda _: ["127.0.0.1", "127.0.0.1"])
    code, found = check(f"{server.url},alias:{server.address[1]}")
    (problem,) = found["problems"]
    assert code == 69
    assert problem.startswith(f"{address_of(server)} is a single server, but the URL has several")
    assert sorted(column(found, "grant")) == ["held", "released"]
    assert [ms is not None for ms in column(found, "lookup_ms")] == [False, True]


def test_a_unix_socket_passes_only_if_it_exists(tmp_path: Path, check: Check) -> None:
    url = f"ticketing+unix://{tmp_path}/s"
    assert "no such socket" in check(url)[1]["problems"][0]
    with ServerThread(listen=f"unix:{tmp_path}/s"):
        assert check(url)[0] == 0


@pytest.mark.needs_loopback_range
@pytest.mark.parametrize(("dead", "expected"), [("127.0.0.2", 69), ("::ffff:127.0.0.2", 0)])
def test_every_address_of_a_name_counts_unless_its_ip_version_is_unused(
    server: ServerThread, check: Check, monkeypatch: pytest.MonkeyPatch, dead: str, expected: int
) -> None:
    monkeypatch.setattr(survey, "resolve", lambda _: ["127.0.0.1", dead])
    with socket.socket() as bound:
        bound.bind(("127.0.0.2", server.address[1]))
        code, found = check(f"ticketing://locks:{server.address[1]}")
    assert code == expected
    assert column(found, "failed_step") == [None, "connection"]
    assert any(f" at {dead}: " in text for text in found["problems" if code else "warnings"])


def test_a_dns_lookup_that_fails_or_hangs_is_reported(
    check: Check, monkeypatch: pytest.MonkeyPatch
) -> None:
    ended = threading.Event()

    def resolve(endpoint: Endpoint) -> list[str]:
        if endpoint.host == "hangs":
            ended.wait(LONG)
        raise socket.gaierror(socket.EAI_NONAME, "unknown")

    monkeypatch.setattr(survey, "resolve", resolve)
    code, found = check("ticketing://unknown:1")
    assert (code, column(found, "failed_step")) == (69, ["lookup"])
    assert "does not resolve" in found["problems"][0]
    monkeypatch.setattr(c, "CLIENT_RESOLVE_TIMEOUT_MS", 10)
    assert "DNS" in check("ticketing://hangs:1")[1]["problems"][0]
    ended.set()


def test_a_stall_is_not_blamed_on_the_server(
    server: ServerThread, check: Check, monkeypatch: pytest.MonkeyPatch
) -> None:
    """REQ-HOST-STALL: a minute passes between setting each time limit and using the socket."""
    allow = connection_module.Connection._allow

    def stall(connection: connection_module.Connection, *arguments: Any) -> None:
        allow(connection, *arguments)
        connection._ends_s -= 60

    monkeypatch.setattr(connection_module.Connection, "_allow", stall)
    assert check(server.url)[0] == 0


def test_a_wrong_or_missing_secret_is_reported(check: Check) -> None:
    with ServerThread(SECRET) as server:
        assert check(server.url, SECRET=SECRET)[0] == 0
        assert "no secret is set" in check(server.url)[1]["problems"][0]
        code, found = check(server.url, SECRET="another secret")
    assert (code, column(found, "secret")) == (77, ["refused"])


def test_a_pause_fails_and_is_not_taken_for_one_service(server: ServerThread, check: Check) -> None:
    with ServerThread(restart_grace="1h") as paused:
        code, found = check(f"{server.url},{address_of(paused)}")
    assert (code, column(found, "failed_step")) == (69, [None, "pause"])
    assert 0 < column(found, "paused_ms")[1] <= 3_600_000
    assert "paused grants" in found["problems"][0]


def test_a_refused_inspection_fails_the_check(check: Check) -> None:
    def script(connection: socket.socket) -> None:
        welcome(connection)
        connection.sendall(read_frame(connection))  # The reply to a ping is the same frame.
        while frame := read_frame(connection):
            _, fields = decode_request(frame)
            fields |= {"code": c.ERROR_UPGRADE_PENDING, "text": b"the upgrade is not complete"}
            connection.sendall(encode_reply("error", fields))

    with ScriptedServer(script) as upgrading:
        code, found = check(upgrading.url)
    assert (code, column(found, "failed_step")) == (69, ["key"])
    assert "the upgrade is not complete" in found["problems"][0]


class Balancer(ScriptedServer):
    """Gives its first connections to a follower that names the balancer, and the rest to `then`."""

    def __init__(self, followers: int, then: Callable[[socket.socket], None]) -> None:
        super().__init__(self._pick)
        self._followers, self._then = followers, then
        self.connections = 0

    def _pick(self, connection: socket.socket) -> None:
        self.connections += 1
        if self.connections <= self._followers:
            welcome(connection, leader=f"127.0.0.1:{self.port}".encode())
        else:
            self._then(connection)


def pass_on(connection: socket.socket, server: ServerThread) -> None:
    with socket.create_connection(server.address) as onward:
        other = {connection: onward, onward: connection}
        while ready := select.select(list(other), [], [], LONG)[0]:
            if not (data := ready[0].recv(4096)):
                return
            other[ready[0]].sendall(data)


@pytest.mark.parametrize("followers", [1, c.CLIENT_EXTRA_ROUNDS_MAX])
def test_behind_a_load_balancer_the_check_connects_until_it_meets_the_leader(
    server: ServerThread, check: Check, monkeypatch: pytest.MonkeyPatch, followers: int
) -> None:
    monkeypatch.setattr(c, "CLIENT_EXTRA_ROUND_DELAY_MS", 0)
    with Balancer(followers, lambda connection: pass_on(connection, server)) as balancer:
        code, found = check(balancer.url)
    assert (code, found["warnings"], column(found, "grant")) == (0, [], ["released"])
    assert balancer.connections == followers + 1


def test_a_load_balancer_that_picks_only_followers_is_blamed(
    check: Check, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(c, "CLIENT_EXTRA_ROUND_DELAY_MS", 0)
    with Balancer(100, welcome) as balancer:
        code, found = check(balancer.url)
    assert (code, column(found, "role")) == (69, ["follower"])
    assert balancer.connections == 1 + c.CLIENT_EXTRA_ROUNDS_MAX
    (problem,) = found["problems"]
    assert "31 connections" in problem
    assert "round robin" in problem


def test_a_row_behind_a_load_balancer_shows_only_the_last_connection(check: Check) -> None:
    with Balancer(1, lambda _: None) as balancer:
        code, found = check(balancer.url)
    assert (code, column(found, "failed_step"), column(found, "role")) == (69, ["greeting"], [None])


def test_an_overloaded_server_fails_the_check(check: Check) -> None:
    with (
        ServerThread(max_held_keys="1") as server,
        ticketing.sync.connect(server.url) as client,
        client.acquire("k"),
    ):
        code, found = check(server.url)
    assert (code, column(found, "failed_step")) == (69, ["key"])
    assert "overloaded" in found["problems"][0]


def test_a_server_of_another_protocol_is_reported(check: Check) -> None:
    with ScriptedServer(lambda connection: connection.sendall(b"SSH-2.0\r\n")) as other:
        assert "no greeting from a ticketing server" in check(other.url)[1]["problems"][0]


def test_the_tls_handshake_is_timed_and_its_failures_are_explained(
    tmp_path: Path, server: ServerThread, check: Check
) -> None:
    made = make_certificates(tmp_path)
    mine = {"CLIENT_CERT_FILE": made.client_cert, "CLIENT_KEY_FILE": made.client_key}
    with ServerThread(
        tls_cert=str(made.server_cert), tls_key=str(made.server_key), tls_client_ca=str(made.ca)
    ) as secure:
        url = f"ticketings://127.0.0.1:{secure.address[1]}"
        code, found = check(url, CA_FILE=made.ca, **mine)
        assert code == 0
        assert column(found, "tls_ms")[0] > 0
        for cause, (code, found) in {
            "not trusted": check(url, **mine),
            "TICKETING_CLIENT_CERT_FILE": check(url, CA_FILE=made.ca),
            "does the port speak TLS?": check(f"ticketings://{address_of(server)}"),
        }.items():
            assert (code, column(found, "failed_step")) == (69, ["tls"])
            assert cause in found["problems"][0]


def test_close_notify_ends_the_connection(tmp_path: Path, check: Check) -> None:
    made = make_certificates(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(made.server_cert, made.server_key)

    def notify_and_stay() -> None:
        with context.wrap_socket(listener.accept()[0], server_side=True) as sock, suppress(OSError):
            sock.unwrap()  # waits until the client hangs up

    with socket.create_server(("127.0.0.1", 0)) as listener:
        peer = threading.Thread(target=notify_and_stay)
        peer.start()
        _, found = check(f"ticketings://127.0.0.1:{listener.getsockname()[1]}", CA_FILE=made.ca)
        peer.join()
    assert "closed the connection" in found["problems"][0]


@pytest.mark.slow
def test_silent_addresses_end_the_check_and_the_ticket_outlasts_them(
    check: Check, silent: str
) -> None:
    with ServerThread(max_lease="3s") as server, ScriptedServer(say_welcome_and_hang) as hanging:
        code, found = check(f"{server.url},{silent},127.0.0.1:{hanging.port}")
    assert (code, column(found, "failed_step")) == (69, [None, "greeting", "key"])
    assert column(found, "grant")[0] == "released"
    assert "no greeting within" in found["problems"][0]
    assert "no reply to a ping within" in found["problems"][1]


def say_welcome_and_hang(connection: socket.socket) -> None:
    welcome(connection)
    while connection.recv(100):
        pass


def test_a_signal_ends_the_check_and_leaves_no_tickets(server: ServerThread, silent: str) -> None:
    variables = environment(f"{server.url},{silent}")
    with subprocess.Popen([*COMMAND, "check"], env=variables) as running:
        eventually(lambda: server.counters().tickets > 0)
        running.send_signal(signal.SIGTERM)
        assert running.wait(LONG) == -signal.SIGTERM
    assert_empty(server)


@pytest.mark.slow
def test_the_roles_and_problems_of_a_clusters_nodes_are_reported(
    cluster: ClusterProcesses, server: ServerThread, check: Check
) -> None:
    cluster.start()
    leader = cluster.leader(unanimous=True)
    first, second = (slot for slot in range(3) if slot != leader)
    code, found = check(cluster.url)
    assert code == 0
    assert sorted(column(found, "role")) == ["follower", "follower", "leader"]
    assert len(set(column(found, "fingerprint"))) == 1

    follower = cluster.addresses[first]
    code, found = check(f"ticketing://{follower}")
    assert (code, column(found, "named_by")) == (0, [None, follower])
    assert column(found, "grant") == [None, "released"]

    (problem,) = check(f"{server.url},{follower}")[1]["problems"]
    assert "separate services: they granted the same key at once" in problem

    cluster.pause(second)
    code, found = check(cluster.url)
    assert (code, column(found, "ok")) == (69, [slot != second for slot in range(3)])

    cluster.pause(leader)
    alone = f"ticketing://{follower}"
    eventually(lambda: "no known leader" in str(check(alone)[1]["problems"]))
    (_, problem) = check(f"{server.url},{follower}")[1]["problems"]
    assert "separate services: their fingerprints differ" in problem


@pytest.mark.slow
def test_an_unreachable_advertised_address_of_the_leader_is_reported(
    cluster: ClusterProcesses, check: Check, refusing: str
) -> None:
    for node in cluster.nodes:
        node.arguments = [f"--advertise={refusing}"]
    cluster.start()
    leader = cluster.leader(unanimous=True)
    code, found = check(cluster.url)
    assert code == 69
    (problem,) = found["problems"]
    assert problem.startswith(f"{refusing} (named as the leader by ")
    assert "--advertise" in problem

    code, found = check(f"ticketing://{cluster.addresses[leader]}")
    assert code == 0  # No follower sends this client there.
    assert "--advertise" in found["warnings"][0]
