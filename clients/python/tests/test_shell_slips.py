"""Tests the command with common mistakes in its settings. `check` makes its own connections."""

import textwrap
from pathlib import Path

import pytest
from shell import finish
from ticketing_server.testing import ServerThread, make_certificates

SECRET = "a-secret-that-is-long-enough"
TLS_URL = "ticketings://127.0.0.1:1"

pytestmark = pytest.mark.parametrize("command", ["ping", "check"])


def test_a_url_may_have_a_bom_and_a_repeated_scheme_but_no_quotes(command: str) -> None:
    """REQ-URL-BOM REQ-URL-REPEAT REQ-URL-QUOTES"""
    with ServerThread(secret=SECRET) as server:
        done = finish(f"\ufeff{server.url},{server.url}", command, TICKETING_SECRET=SECRET)
        assert done.returncode == 0, done.stderr
        done = finish(f'"{server.url}"', command)
        assert done.returncode == 64
        assert "quotes" in done.stderr


def test_the_error_for_a_wrong_secret_names_its_source(command: str, tmp_path: Path) -> None:
    """REQ-ERROR-SOURCE"""
    file = tmp_path / "secret"
    file.write_text(SECRET)
    with ServerThread(secret=SECRET) as server:
        done = finish(
            server.url, command, TICKETING_SECRET="hunter2", TICKETING_SECRET_FILE=str(file)
        )
    assert done.returncode == 77
    assert "came from TICKETING_SECRET, which overrides TICKETING_SECRET_FILE" in done.stderr
    assert "hunter2" not in done.stdout + done.stderr


def test_an_indented_ca_file_is_explained(command: str, tmp_path: Path) -> None:
    """REQ-TLS-PEM"""
    file = tmp_path / "pasted.pem"
    file.write_text(textwrap.indent(make_certificates(tmp_path).ca.read_text(), "  "))
    done = finish(TLS_URL, command, TICKETING_CA_FILE=str(file))
    assert done.returncode == 64
    assert f"TICKETING_CA_FILE '{file}' is indented" in done.stderr


def test_an_unexpanded_tilde_is_explained(command: str, tmp_path: Path) -> None:
    """REQ-URL-HOME"""
    done = finish(TLS_URL, command, TICKETING_CA_FILE="~/ca.pem", HOME=str(tmp_path))
    assert done.returncode == 64
    assert f"nothing expanded ~, so write the full path, such as {tmp_path}/ca.pem" in done.stderr
