"""Tests how ticketingd answers a ClientHello. P-384 would more than double a handshake's cost."""

import re
import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.testing import make_certificates

from tests.programs.marks import only_ticketingd
from tests.programs.servers import Server

pytestmark = [pytest.mark.slow, only_ticketingd("OpenSSL chooses for the Python server.")]

ALERT_RECORD, ALERT_BYTES = 21, 7


@pytest.fixture
def server(program: list[str], tmp_path: Path) -> Iterator[Server]:
    files = make_certificates(tmp_path)
    settings = {"tls_cert": str(files.server_cert), "tls_key": str(files.server_key)}
    with Server(program, **settings) as made:
        yield made


def shake_hands(server: Server, version: str, groups: str) -> tuple[int, str]:
    """Return the exit code and trace of a client that sends a key share for its first group."""
    if shutil.which("openssl") is None:
        pytest.skip("openssl is missing, and Python can't offer a list of groups")
    host, port = server.address
    options = ["-connect", f"{host}:{port}", f"-{version}", "-groups", groups, "-msg"]
    done = subprocess.run(
        ["openssl", "s_client", *options],
        input=b"",
        capture_output=True,
        timeout=WAIT_S,
        check=False,
    )
    return done.returncode, done.stdout.decode(errors="replace")


@pytest.mark.parametrize(
    ("version", "groups", "chosen", "hellos"),
    [
        ("tls1_3", "X25519:P-256:P-384", "X25519", 1),
        ("tls1_3", "P-256:P-384", "prime256v1", 1),
        ("tls1_3", "P-384:X25519", "X25519", 2),
        ("tls1_3", "P-384", "secp384r1", 1),
        ("tls1_3", "P-521:P-384", "secp384r1", 2),
        ("tls1_2", "X25519:P-256:P-384", "X25519", 1),
    ],
)
def test_p_384_is_only_for_clients_that_offer_nothing_cheaper(
    server: Server, version: str, groups: str, chosen: str, hellos: int
) -> None:
    code, trace = shake_hands(server, version, groups)
    assert code == 0, trace
    assert trace.count("ClientHello") == hellos
    assert re.findall(r"Temp Key: (?:ECDH, )?(\w+)", trace) == [chosen]


def test_a_client_without_a_common_group_gets_an_alert(server: Server) -> None:
    _, trace = shake_hands(server, "tls1_3", "P-521")
    assert re.search("<<< .* fatal handshake_failure", trace)


def test_a_client_without_tls_gets_an_alert_and_no_greeting(server: Server) -> None:
    with socket.create_connection(server.address, WAIT_S) as plain:
        plain.sendall(b"GET / HTTP/1.0\r\n\r\n")
        with plain.makefile("rb") as stream:
            answer = stream.read()
    assert (answer[0], len(answer)) == (ALERT_RECORD, ALERT_BYTES)
