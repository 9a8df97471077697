"""Tests that the servers and the admin tools spend bounded memory and time on PEM files."""

import os
from pathlib import Path

import pytest
from ticketing_server.protocol.constants_gen import TLS_FILE_BYTES_MAX
from ticketing_server.testing import Certificates, make_certificates

from tests.programs.admin_tool import Tool
from tests.programs.servers import run
from tests.programs.tls.certificate_maker import certificates_of

pytestmark = pytest.mark.slow_in_python

CAPPED = ["sh", "-c", f'ulimit -d {1 << 20} && exec "$0" "$@"']
TOO_LARGE = "can't be read: it is larger than 16 MiB"


@pytest.fixture
def made(tmp_path: Path) -> Certificates:
    return make_certificates(tmp_path)


def check(made: Certificates) -> list[str]:
    files = {"cert": made.server_cert, "key": made.server_key, "client-ca": made.ca}
    return ["--check", "--listen=127.0.0.1:0", *(f"--tls-{k}={v}" for k, v in files.items())]


@pytest.mark.parametrize("command", ["check", "admin", "renew"])
@pytest.mark.parametrize(("name", "is_endless"), [("ca.pem", True), ("server.key", False)])
def test_a_huge_file_is_refused(
    program: list[str], tool: Tool, made: Certificates, command: str, name: str, is_endless: bool
) -> None:
    folder = made.ca.parent
    huge = folder / (name.replace("server", "ca") if command == "renew" else name)
    huge.touch()
    os.truncate(huge, 4 << 30)
    if is_endless:
        huge.unlink()
        huge.symlink_to("/dev/zero")
    tls = [f"--tls-ca={made.ca}", f"--tls-cert={made.server_cert}", f"--tls-key={made.server_key}"]
    words = {
        "check": [*program, *check(made)],
        "admin": [*tool.command(), "status", f"--address=unix:{folder}/admin.sock", *tls],
        "renew": [*program, "certificates", str(folder), "--host=a", "--renew"],
    }[command]
    done = run(CAPPED, *words)
    assert done.returncode == 2, done.stderr
    assert huge.name in done.stderr
    assert TOO_LARGE in done.stderr


def test_a_file_may_be_as_large_as_the_limit(program: list[str], made: Certificates) -> None:
    made.ca.write_bytes(made.ca.read_bytes().ljust(TLS_FILE_BYTES_MAX, b"#"))
    done = run(program, *check(made))
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("piece", ["-", "-----BEGIN A----------END A-----"])
def test_one_long_line_is_refused_in_time(
    program: list[str], made: Certificates, piece: str
) -> None:
    """A reader that goes through the rest of the line for each piece takes minutes."""
    made.ca.write_text(piece * ((4 << 20) // len(piece)))
    assert "contains no certificate" in run(program, *check(made)).stderr


def test_many_authorities_of_one_name_are_read_in_time(
    program: list[str], made: Certificates
) -> None:
    """Checking the signature of each root on each intermediate takes minutes."""
    made.ca.write_text("{ca}{mid}".format_map(certificates_of({})) * 2_000)
    done = run(program, *check(made))
    assert done.returncode == 0, done.stderr


def test_a_key_is_looked_for_in_a_long_chain_in_time(
    program: list[str], made: Certificates
) -> None:
    """Reading the key's file again for each certificate takes minutes."""
    both = made.ca.read_text() * 8_000 + made.server_cert.read_text() + made.server_key.read_text()
    made.server_cert.write_text(both)
    made.server_key.write_text(both)
    assert "the key belongs to number 8001" in run(program, *check(made)).stderr
