"""Tests who gets through ticketingd's admin port, and the port's settings."""

import json
import re
import shutil
import signal
import socket
import ssl
from collections.abc import Callable
from contextlib import ExitStack
from datetime import timedelta
from http.client import HTTPResponse
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.admin.cli.errors import NO_ANSWER, REFUSED, AdminError
from ticketing_server.admin.cli.over_grpc import OverGrpc
from ticketing_server.admin.cli.target import Target
from ticketing_server.admin.cli.transport import read_pems
from ticketing_server.settings.addresses import parse_address
from ticketing_server.testing import Certificates, make_certificates

from tests.programs.admin_tool import PYTHON_TOOL, at
from tests.programs.marks import only_ticketingd
from tests.programs.servers import ADMIN, Server, gauge, run

pytestmark = only_ticketingd("The Python server's port speaks gRPC; tests/admin covers it.")

SECRET = "a-secret-of-administration"
OTHER = "another-secret-of-administration"
VARIABLE = {"TICKETING_ADMIN_SECRET": SECRET}


PROTO = "Content-Type: application/proto"
type Start = Callable[..., Server]


@pytest.fixture
def start(program: list[str], stack: ExitStack) -> Start:
    return lambda **settings: stack.enter_context(Server(program, **ADMIN | settings))


def request(name: str, *headers: str, method: str = "POST") -> bytes:
    lines = [f"{method} /ticketing.admin.v1.Admin/{name} HTTP/1.1", *headers, "", ""]
    return "\r\n".join(lines).encode()


def connect(server: Server) -> socket.socket:
    return socket.create_connection(server.address_of("admin-listen"), WAIT_S)


def exchange(server: Server, data: bytes) -> tuple[int, bytes]:
    """Send bytes to the admin port, and return the response's status and body."""
    with connect(server) as connection, HTTPResponse(connection) as response:
        connection.sendall(data)
        response.begin()
        return response.status, response.read()


def tls(files: Certificates) -> dict[str, str]:
    return {"admin_tls_cert": str(files.server_cert), "admin_tls_key": str(files.server_key)}


def test_no_request_that_a_web_page_can_send_drains_the_server(start: Start) -> None:
    server = start()
    for status, data in (
        (403, request("Drain", PROTO, "Origin: https://example.com")),
        (403, request("Drain", PROTO, "origin: null")),
        (403, request("Drain", "Origin: http://localhost", method="OPTIONS")),
        (405, request("Drain", PROTO, method="GET")),
        (415, request("Drain")),
        (415, request("Drain", "Content-Type: text/plain")),
        (415, request("Drain", "Content-Type: text/plain; application/proto")),
        (415, request("Drain", "Content-Type: application/proto; a=b", "Content-Type: text/plain")),
        (415, request("Drain", "Content-Type: application/x-www-form-urlencoded")),
        (415, request("Drain", "Content-Type: application/json")),
        (421, request("Drain", PROTO, "Host: example.com:5229")),
        (421, request("Drain", PROTO, "Host: localhost.example.com")),
        (421, request("Drain", PROTO, "Host: 127.0.0.1.example.com")),
    ):
        got, body = exchange(server, data)
        assert (got, json.loads(body)["code"]) == (status, "permission_denied"), data
    for host in ("LOCALHOST.:1", "127.0.0.1", "[::1]:5229", socket.gethostname()):
        assert exchange(server, request("Status", PROTO, f"Host: {host}"))[0] == 200
    eventually(lambda: server.log.count("admin_denied") == 13, "each is logged")
    log = server.log
    assert log.count("admin_denied call=/ticketing.admin.v1.Admin/Drain peer=127.0.0.1:") == 13
    assert "admin_call" not in log
    assert not PYTHON_TOOL.from_json("status", *at(server))["draining"]
    assert exchange(server, request("Drain", PROTO))[0] == 200
    assert server.wait() == 0


def test_the_secret_and_the_sizes_are_checked_before_the_body_arrives(start: Start) -> None:
    server, bearer = start(env=VARIABLE), f"Authorization: bearer {SECRET}"
    for code, data in (
        ("unauthenticated", request("Drain", PROTO, "Content-Length: 9")),
        ("unauthenticated", request("Drain", PROTO, bearer + "x", "Content-Length: 9")),
        ("unauthenticated", request("Unknown", PROTO)),
        ("unimplemented", request("Unknown", PROTO, bearer)),
        ("resource_exhausted", request("Drain", PROTO, bearer, "Content-Length: 65537")),
        ("invalid_argument", request("Drain", PROTO, bearer, "Transfer-Encoding: chunked")),
        ("invalid_argument", request("Drain", PROTO, bearer, "Content-Length: 1") + b"\xff"),
        ("invalid_argument", request("Drain", PROTO, bearer, "Long: " + "x" * 20_000)),
    ):
        assert json.loads(exchange(server, data)[1])["code"] == code, data
    assert exchange(server, request("Drain", PROTO, bearer))[0] == 200
    assert server.wait() == 0
    assert server.log.count("admin_call") == 1
    assert "caller=default@127.0.0.1:" in server.log
    assert SECRET not in server.log


def test_idle_connections_do_not_keep_an_operator_out(start: Start) -> None:
    server = start(env=VARIABLE)
    with ExitStack() as stack:
        idle = [stack.enter_context(connect(server)) for _ in range(100)]
        assert exchange(server, request("Status", PROTO))[0] == 401
        idle[0].setblocking(False)
        assert idle[0].recv(1) == b""


@pytest.mark.parametrize("uses_tls", [False, True])
def test_a_grpc_client_fails_and_the_log_says_why(
    start: Start, tmp_path: Path, uses_tls: bool
) -> None:
    files = make_certificates(tmp_path)
    server = start(**tls(files) if uses_tls else {})
    target = Target(parse_address(at(server)[1]), is_tls=uses_tls, ca=files.ca, timeout_s=WAIT_S)
    client = OverGrpc(target, read_pems(target) if uses_tls else None)
    with pytest.raises(AdminError, match="gRPC says"):
        client.call("Drain", b"")
    client.close()
    server.logs("admin_denied .*the caller uses gRPC")


def test_only_the_servers_user_can_open_the_socket(
    start: Start, tmp_path_factory: pytest.TempPathFactory
) -> None:
    path = tmp_path_factory.mktemp("unix") / "admin"
    server = start(admin_listen=f"unix:{path}", **tls(make_certificates(path.parent)))
    assert path.stat().st_mode & 0o777 == 0o600
    server.logs(f"^  admin      unix:{path}\n")
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(path))
        connection.sendall(request("Status", PROTO, "Host: any.name"))
        assert connection.recv(12) == b"HTTP/1.1 200"
    PYTHON_TOOL.output("drain", *at(server))
    assert server.wait() == 0
    assert not path.exists()


def test_certificates_name_the_caller_and_are_reloaded(start: Start, tmp_path: Path) -> None:
    def words(files: Certificates) -> tuple[str, ...]:
        own = ("--tls-cert", str(files.client_cert), "--tls-key", str(files.client_key))
        return *at(server), "--tls-ca", str(files.ca), *own

    def expiries() -> dict[str, str]:
        return dict(
            re.findall(r'expiry_timestamp_seconds{use="(\w+)"} (\d+)', server.get("/metrics"))
        )

    for name in ("old", "new"):
        (tmp_path / name).mkdir()
    old, live = make_certificates(tmp_path / "old"), tmp_path / "live"
    new = make_certificates(tmp_path / "new", valid_for=timedelta(days=90))
    shutil.copytree(tmp_path / "old", live)
    server = start(
        admin_tls_cert=str(live / old.server_cert.name),
        admin_tls_key=str(live / old.server_key.name),
        admin_tls_client_ca=str(live / old.ca.name),
        tls_cert=str(old.server_cert),
        tls_key=str(old.server_key),
    )
    context = ssl.create_default_context(cafile=old.ca)
    context.load_cert_chain(old.client_cert, old.client_key)
    with context.wrap_socket(connect(server), server_hostname="localhost") as connection:
        connection.sendall(request("Status", PROTO, "Host: locks.example.com"))
        assert connection.recv(12) == b"HTTP/1.1 200"
    before = expiries()
    assert set(before) == {"server", "admin", "admin_client_ca"}

    (live / old.server_key.name).write_text("damaged")
    server.send_signal(signal.SIGHUP)
    server.logs("reload_failed what=admin: --admin-tls-key")
    eventually(lambda: gauge(server, 'reload_failing{file="admin-tls"}') == 1)
    PYTHON_TOOL.output("status", *words(old))

    shutil.copytree(tmp_path / "new", live, dirs_exist_ok=True)
    server.send_signal(signal.SIGHUP)
    server.logs("reloaded what=admin\n")
    eventually(lambda: expiries() != before, "the metrics show a new certificate")
    assert {use for use, end in expiries().items() if end != before[use]} == set(before) - {
        "server"
    }
    stale = words(Certificates(new.ca, new.ca, new.ca, old.client_cert, old.client_key))
    assert PYTHON_TOOL.refusal(NO_ANSWER, "drain", *stale).startswith("no TLS connection")
    server.logs("tls_failed")
    PYTHON_TOOL.output("drain", *words(new))
    assert server.wait() == 0
    assert re.search(r"admin_call call=drain caller=\S.*@127.0.0.1:", server.log)


def test_secrets_are_reloaded_but_never_shared_with_a_team(start: Start, tmp_path: Path) -> None:
    def write(name: str, text: str) -> str:
        (tmp_path / name).write_text(text)
        return str(tmp_path / name)

    def reload(name: str, text: str, pattern: str) -> None:
        write(name, text)
        server.send_signal(signal.SIGHUP)
        server.logs(pattern)

    team = "the-secret-of-the-billing-team"
    server = start(
        admin_secret_file=write("admin", f"ops {SECRET}"),
        secret_file=write("teams", f"billing {team}"),
        access_file=write("rules", "billing billing/"),
    )
    status = ("status", *at(server), "--secret-file")
    reload("admin", "short", "reload_failed what=admin: .*must have 16 to")
    reload("admin", f"ops {team}", "reload_failed what=admin: .*would also open administration")
    eventually(lambda: gauge(server, 'reload_failing{file="admin-secret-file"}') == 1)
    PYTHON_TOOL.output(*status, write("mine", SECRET))
    assert "wrong secret" in PYTHON_TOOL.refusal(REFUSED, *status, write("mine", team))
    reload("admin", f"next {OTHER}", "reloaded what=admin names=next")
    eventually(lambda: gauge(server, 'reload_failing{file="admin-secret-file"}') == 0)
    PYTHON_TOOL.output(*status, write("mine", OTHER))
    assert "wrong secret" in PYTHON_TOOL.refusal(REFUSED, *status, write("mine", SECRET))
    reload("teams", f"billing {OTHER}", "reload_failed what=secrets: .*would also open admin")


def test_the_port_is_closed_by_default(start: Start, tmp_path: Path) -> None:
    server = start(admin_listen="off", admin_tls_cert=str(tmp_path / "missing"))
    assert server.values("admin-listen") == []
    server.logs("--admin-tls-cert has no effect, because --admin-listen is off")


@pytest.mark.parametrize(
    ("words", "variables", "code", "said"),
    [
        (
            "--admin-listen=0.0.0.0:0",
            VARIABLE,
            2,
            "needs TLS (--admin-tls-cert, --admin-tls-key)\n",
        ),
        ("--admin-listen=0.0.0.0:0 --admin-tls-cert=a --admin-tls-key=b", {}, 2, "needs a secret"),
        ("--admin-listen=0.0.0.0:0 --admin-tls-cert=a --admin-tls-key=b", VARIABLE, 0, "0.0.0.0:0"),
        ("--admin-listen=[::1]:0 --admin-tls-key=b", {}, 2, "missing: --admin-tls-cert"),
        ("--admin-secret-file=file", VARIABLE, 2, "are both set"),
        ("", {"TICKETING_ADMIN_SECRET": f"{SECRET} b"}, 2, "ASCII characters without spaces"),
        ("--access-file=file", {"TICKETING_SECRET": SECRET, **VARIABLE}, 2, "would also open"),
        ("--check --admin-listen=unix:/nowhere/admin", {}, 3, "--admin-listen unix:/nowhere/admin"),
        (
            "--check --admin-listen=127.0.0.1:0 --admin-tls-cert=a --admin-tls-key=b",
            {},
            2,
            "-cert: ",
        ),
        (
            "--check --admin-listen=127.0.0.1:0 --access-file=file",
            {"TICKETING_SECRET": SECRET},
            2,
            "every user of this machine could end tickets",
        ),
    ],
)
def test_settings(
    program: list[str], tmp_path: Path, words: str, variables: dict[str, str], code: int, said: str
) -> None:
    (tmp_path / "file").write_text("default billing/\n")
    done = run(
        program,
        "--print-settings",
        "--listen=127.0.0.1:0",
        *words.split(),
        cwd=tmp_path,
        **variables,
    )
    assert done.returncode == code
    assert said in done.stdout + done.stderr
    assert SECRET not in done.stdout + done.stderr
