"""Tests a path or a placeholder in a variable for a secret, and a secret in one for a path."""

from pathlib import Path

import pytest

from tests.programs.admin_tool import Tool
from tests.programs.servers import run

pytestmark = pytest.mark.slow_in_python

CHECK = ("--check", "--listen=127.0.0.1:0")
STATUS = ("status", "--address=unix:/no/server")
BASE64 = "/q7Zk/1xN0bTfW3u+Hc9yLd2RmVs8aEo5JgPi4KwBtY="


@pytest.mark.parametrize(
    ("variable", "path"),
    [
        ("TICKETING_SECRET", "/run/secrets/x"),
        ("TICKETING_SECRET", '"/not/mounted/x"'),
        ("TICKETING_SECRET", "beside"),
        ("TICKETING_SECRET", "secrets/client-secret"),
        ("TICKETING_ADMIN_SECRET", ".config/ticketing_2/admin.txt"),
        ("TICKETING_CLUSTER_SECRET", "secrets/cluster"),
        ("TICKETING_ADMIN_SECRET", "/etc/Ticketing/AdminSecret"),
        ("TICKETING_ADMIN_SECRET", "${CREDENTIALS_DIRECTORY}/admin"),
        ("TICKETING_CLUSTER_SECRET", "./secrets/cluster"),
    ],
)
def test_a_path_is_no_secret(program: list[str], variable: str, path: str, tmp_path: Path) -> None:
    (tmp_path / "beside").touch()
    done = run(program, *CHECK, cwd=tmp_path, **{variable: path})
    assert done.returncode == 2
    assert f"use {variable}_FILE instead" in done.stderr
    assert path not in done.stderr


@pytest.mark.parametrize(
    ("variable", "placeholder"),
    [
        ("TICKETING_SECRET", "${client_secret:-}"),
        ("TICKETING_SECRET", "{{ vault.client_secret }}"),
        ("TICKETING_SECRET", '"$CLIENT_SECRET"'),
        ("TICKETING_ADMIN_SECRET", "$(ADMIN_SECRET_OF_PROD)"),
        ("TICKETING_CLUSTER_SECRET", "$K8S_CLUSTER_SECRET"),
    ],
)
def test_a_placeholder_is_no_secret(program: list[str], variable: str, placeholder: str) -> None:
    done = run(program, *CHECK, **{variable: placeholder})
    assert done.returncode == 2
    assert f"{variable} looks like a placeholder" in done.stderr
    assert f"{variable}_FILE" in done.stderr
    assert placeholder not in done.stderr


@pytest.mark.parametrize(
    "secret",
    [
        BASE64,
        "//abc/q7Zk1xN0bTfW3uHc9yLd2RmVs8",
        "a/" + BASE64,
        "q7zk/1xn0Btfw3u",
        "q7zk//1xn0btfw3u",
        "q7zk1xn0btfw3u/",
        "$Q7ZK1xN0",
        "$7QZK1XN0",
        "${q7Zk}1xN0",
        "q7Zk$(1xN0)",
        "{q7Zk1xN0}",
    ],
)
def test_a_secret_may_resemble_either(program: list[str], secret: str) -> None:
    assert run(program, *CHECK, TICKETING_SECRET=secret).returncode == 0


@pytest.mark.parametrize(
    "line", ["secrets/client-secret", "${SECRET}", "default:exact {{ client_secret }}"]
)
def test_a_secret_in_a_file_is_exempt(program: list[str], line: str, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text(line)
    assert run(program, *CHECK, TICKETING_SECRET_FILE=str(tmp_path / "secret")).returncode == 0


@pytest.mark.parametrize(
    ("variable", "secret"),
    [
        ("TICKETING_SECRET_FILE", BASE64),
        ("TICKETING_SECRET_FILE", "'hunter2'"),
        ("TICKETING_ADMIN_SECRET_FILE", "0123456789abcdef" * 2),
        ("TICKETING_CLUSTER_SECRET_FILE", BASE64[1:]),
        ("TICKETING_HTTP_TOKEN_FILE", BASE64),
        ("TICKETING_TLS_KEY", f"-----BEGIN PRIVATE KEY-----\n{BASE64[:-1]}\n"),
    ],
)
def test_a_secret_in_place_of_its_file_is_not_shown(
    program: list[str], variable: str, secret: str
) -> None:
    done = run(program, *CHECK, **{variable: secret})
    assert done.returncode == 2
    assert f"{variable} must be the path of a file" in done.stderr
    assert secret[-7:-1] not in done.stdout + done.stderr


def test_a_missing_file_is_named(program: list[str], tmp_path: Path) -> None:
    path = str(tmp_path / "Missing")
    assert path in run(program, *CHECK, TICKETING_SECRET_FILE=path).stderr


def test_the_admin_commands_refuse_both(tool: Tool) -> None:
    done = run(tool.command(), *STATUS, TICKETING_ADMIN_SECRET="/run/secrets/admin-secret")
    assert done.returncode == 2
    assert "use TICKETING_ADMIN_SECRET_FILE instead" in done.stderr
    done = run(tool.command(), *STATUS, TICKETING_ADMIN_SECRET_FILE=BASE64)
    assert done.returncode == 2
    assert "must be the path of a file" in done.stderr
    assert BASE64 not in done.stderr


def test_the_admin_commands_refuse_a_placeholder(tool: Tool) -> None:
    done = run(tool.command(), *STATUS, TICKETING_ADMIN_SECRET="${THE_ADMIN_SECRET}")
    assert done.returncode == 2
    assert "TICKETING_ADMIN_SECRET looks like a placeholder" in done.stderr
