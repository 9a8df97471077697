"""Tests TICKETING_SECRET_FILE with the cases that the server and all clients share."""

from pathlib import Path

import pytest
from ticketing import InvalidArgumentError, TlsOptions
from ticketing._host.hidden import Hidden
from ticketing._host.secret_file import InvalidSecretFile, first_secret
from ticketing._options import Options

LINES = (Path(__file__).parents[3] / "spec" / "secret-files.txt").read_text().splitlines()
CASES = [line.split("\t") for line in LINES if line and not line.startswith("#")]


def outcome(content: str) -> list[str]:
    try:
        return ["ok", first_secret(bytes.fromhex(content.strip("-"))).hex()]
    except InvalidSecretFile as error:
        return ["refused", str(error.line), error.cause]


def test_the_client_parses_secret_files_as_the_server_does() -> None:
    """REQ-URL-SECRETFILE: the client reads a file as the server does."""
    assert CASES
    assert [[name, content, *outcome(content)] for name, content, *_ in CASES] == CASES


def test_a_huge_file_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "secrets"
    path.write_bytes(b"a-secret\n" + b"\n" * 2**20)
    monkeypatch.setenv("TICKETING_SECRET_FILE", str(path))
    with pytest.raises(InvalidArgumentError, match="larger than 1 MiB"):
        Options().core_settings()


def test_error_reports_that_show_variables_show_no_secret() -> None:
    """REQ-ERROR-PASSWORD: some tools print the `repr` of every local variable."""
    tls = TlsOptions(key_password="hunter2")
    options = Options(secret=Hidden("hunter2"), tls=tls)
    assert "hunter2" not in repr((tls, options, options.core_settings()))
