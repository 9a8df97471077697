"""Tests how the Python server polls its files, and reminds of a broken one."""

import asyncio
import os
import re
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually
from ticketing_server.reloading import files
from ticketing_server.settings.secrets import read_secret_file
from ticketing_server.testing import ServerThread, make_certificates

from tests.programs.secret_files import NEW, OLD, OPS, is_let_in, replace_file, write_files
from tests.programs.servers import node_settings


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(files, "POLL_S", 0.02)
    made = tmp_path / "secrets"
    replace_file(made, f"{OLD}\n")
    return made


@pytest.mark.parametrize(
    ("setting", "label"),
    [
        ("secret_file", "secret-file"),
        ("access_file", "access-file"),
        ("admin_secret_file", "admin-secret-file"),
        ("http_token_file", "http-token-file"),
        ("cluster_secret_file", "cluster-secret-file"),
        ("tls_key", "tls"),
        ("admin_tls_key", "admin-tls"),
        ("peer_tls_key", "peer-tls"),
    ],
)
def test_a_broken_file_is_reported_until_it_is_repaired(
    setting: str, label: str, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def failing() -> list[str]:
        return re.findall(r'reload_failing{file="(.*)"} 1', server.get("/metrics"))

    monkeypatch.setattr(files, "POLLS_PER_REMINDER", 2, raising=False)
    pem = make_certificates(path.parent)
    texts = {"secret_file": OLD, "access_file": "default *"}
    texts |= dict.fromkeys(("admin_secret_file", "http_token_file", "cluster_secret_file"), NEW)
    for prefix in ("", "admin_", "peer_"):
        texts[f"{prefix}tls_cert"] = pem.server_cert.read_text()
        texts[f"{prefix}tls_key"] = pem.server_key.read_text()
    for name, text in texts.items():
        replace_file(path.with_name(name), text)
    with ServerThread(
        **node_settings(path.parent)[0],
        admin_listen="127.0.0.1:0",
        peer_tls_ca=str(pem.ca),
        **{name: str(path.with_name(name)) for name in texts},
    ) as server:
        assert failing() == []
        replace_file(path.with_name(setting), "")
        eventually(lambda: "".join(server.log_lines).count("reload_failed") >= 3, "reminders")
        assert failing() == [label]
        replace_file(path.with_name(setting), texts[setting])
        eventually(lambda: "info reloaded" in str(server.log_lines), "the repair")
        assert failing() == []


def test_half_a_line_is_not_loaded(path: Path) -> None:
    loaded: list[bytes] = []
    failures: list[str] = []
    watched = files.SecretFile(
        path,
        read_secret_file,
        read_secret_file(path),
        lambda secrets: loaded.append(secrets[0].value),
        failures.append,
    )
    for text in (OLD, OLD, "", NEW[:1], NEW[:9], NEW, NEW, NEW, "", "", ""):
        path.write_text(text)
        asyncio.run(watched.poll())
    assert loaded == [NEW.encode()]
    assert failures == [f"{path}: it contains no secret"]


def test_a_pipe_is_not_read_again(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    watched = files.SecretFile(tmp_path / "pipe", pytest.fail, "", pytest.fail, pytest.fail)
    asyncio.run(watched.poll())
    watched.reload()


def test_a_team_added_to_a_file_that_serves_two_settings_is_no_administrator(
    tmp_path: Path,
) -> None:
    flags = write_files(tmp_path, secret_file=f"ops {OPS}\n", access_file="ops *\n")
    with ServerThread(admin_secret_file=flags["secret_file"], **flags) as server:
        write_files(tmp_path, secret_file=f"ops {OPS}\nnew {NEW}\n")
        # The files are polled independently, so either setting may see the change first.
        server.call(lambda service: service._watched.reverse())
        server.reload()
        assert not is_let_in(server, "admin_secret_file", NEW)
