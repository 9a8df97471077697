"""Tests that changed secret files take effect without a signal, and what that does to clients."""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from ticketing_server import reloading
from ticketing_server.protocol import constants_gen as c
from ticketing_server.settings.secrets import read_secret_file
from ticketing_server.testing import ServerThread, free_ports, make_certificates, running_cluster

from tests.patience import WAIT_S
from tests.plain_client import PlainClient
from tests.programs.settings.test_start import eventually

OLD, NEW = "the-old-secret-of-all", "the-new-secret-of-all"


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(reloading, "POLL_S", 0.02)
    made = tmp_path / "secrets"
    replace(made, f"{OLD}\n")
    return made


def replace(path: Path, text: str) -> None:
    path.with_suffix(".part").write_text(text)
    path.with_suffix(".part").replace(path)


def await_log(server: ServerThread, text: str) -> None:
    eventually(lambda: text in "".join(server.log_lines), text)


@pytest.fixture(params=["memory", "durable"])
def server(request: pytest.FixtureRequest, path: Path) -> Iterator[ServerThread]:
    more = {"data_dir": str(path.with_name("data"))} if request.param == "durable" else {}
    with ServerThread(secret_file=str(path), **more) as running:
        yield running


def test_only_connections_of_a_removed_secret_authenticate_again(
    server: ServerThread, path: Path
) -> None:
    with PlainClient(server.address, OLD) as revoked:
        revoked.hold(b"key")
        replace(path, f"new {NEW}\nrenamed {OLD}\n")
        await_log(server, "names=new,renamed")
        revoked.ping()
        with PlainClient(server.address, NEW, client_id=2) as kept:
            # The name stays, but with another secret.
            replace(path, f"new {NEW}\ndefault {NEW}-2\n")
            assert revoked.read_frame() == (0, b"")
            kept.ping()
    with PlainClient(server.address, hello=False) as again:
        assert again.say_hello(OLD, "test", 3)[0] == c.REPLY_ERROR
    assert server.counters().tickets == 1
    await_log(server, "secret_removed")


def test_a_broken_file_changes_nothing(server: ServerThread, path: Path) -> None:
    with PlainClient(server.address, OLD) as client:
        replace(path, f"{NEW} # prod\n")
        await_log(server, "reload_failed what=secrets: ")
        client.ping()
    assert NEW not in "".join(server.log_lines)


@pytest.mark.parametrize("setting", ["http_token_file", "admin_secret_file"])
def test_tokens_and_admin_secrets_are_watched(setting: str, path: Path) -> None:
    def is_refused(secret: str) -> bool:
        page, data = ("/status", None) if "token" in setting else ("/console/drain", b"")
        headers = {"Authorization": f"Bearer {secret}", "Origin": server.http_url}
        try:
            urlopen(Request(server.http_url + page, data, headers), timeout=WAIT_S).close()
        except HTTPError as error:
            with error:
                return error.code == 401
        return False

    with ServerThread(**{setting: str(path)}) as server:
        assert (is_refused(OLD), is_refused(NEW)) == (False, True)
        replace(path, f"{NEW}\n")
        await_log(server, "reloaded")
        assert (is_refused(OLD), is_refused(NEW)) == (True, False)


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

    monkeypatch.setattr(reloading, "POLLS_PER_REMINDER", 2, raising=False)
    pem, ports = make_certificates(path.parent), free_ports(6)
    texts = {"secret_file": OLD, "access_file": "default *"}
    texts |= dict.fromkeys(("admin_secret_file", "http_token_file", "cluster_secret_file"), NEW)
    for prefix in ("", "admin_", "peer_"):
        texts[f"{prefix}tls_cert"] = pem.server_cert.read_text()
        texts[f"{prefix}tls_key"] = pem.server_key.read_text()
    for name, text in texts.items():
        replace(path.with_name(name), text)
    nodes = [f"127.0.0.1:{ports[slot]}/127.0.0.1:{ports[slot + 3]}" for slot in range(3)]
    with ServerThread(
        cluster=",".join(nodes), slot="0", data_dir=str(path.with_name("data")),
        admin_listen="127.0.0.1:0", peer_tls_ca=str(pem.ca),
        **{name: str(path.with_name(name)) for name in texts},
    ) as server:  # fmt: skip
        assert failing() == []
        replace(path.with_name(setting), "")
        eventually(lambda: "".join(server.log_lines).count("reload_failed") >= 3, "reminders")
        assert failing() == [label]
        replace(path.with_name(setting), texts[setting])
        await_log(server, "info reloaded")
        assert failing() == []


def test_half_a_line_is_not_loaded(path: Path) -> None:
    loaded: list[bytes] = []
    failures: list[str] = []
    watched = reloading.SecretFile(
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
    watched = reloading.SecretFile(tmp_path / "pipe", pytest.fail, "", pytest.fail, pytest.fail)
    asyncio.run(watched.poll())
    watched.reload()


@pytest.mark.slow
def test_nodes_authenticate_again_if_the_cluster_secret_is_replaced(path: Path) -> None:
    with running_cluster(cluster_secret_file=str(path)) as cluster:
        cluster.leader(unanimous=True)
        before = [len(node.log) for node in cluster.nodes]
        replace(path, f"{NEW}\n")

        def logged() -> list[str]:
            return [node.log[at:] for node, at in zip(cluster.nodes, before, strict=True)]

        eventually(lambda: all("reloaded what=peers" in log for log in logged()), "no reload")
        eventually(lambda: "its secret was removed" in "".join(logged()), "no connection ended")
        cluster.leader(unanimous=True)
