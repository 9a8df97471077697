"""Tests what a node says when it starts, and how it reloads its token, secret and TLS files."""

import json
import re
import signal
import ssl
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.testing import make_certificates

from tests.programs.secret_files import NEW, OLD, replace_file
from tests.programs.servers import Server, node_settings

pytestmark = pytest.mark.slow_in_python

TEAM = "the-secret-of-a-team"


@pytest.fixture
def node(program: list[str], tmp_path: Path) -> Iterator[Server]:
    """The first of three nodes, with a file in `tmp_path` for each setting. It isn't started."""
    pem = make_certificates(tmp_path)
    texts = {"secret_file": TEAM, "access_file": "default team/"}
    texts |= {"http_token_file": OLD, "cluster_secret_file": OLD, "peer_tls_ca": pem.ca.read_text()}
    texts["peer_tls_cert"] = pem.server_cert.read_text()
    texts["peer_tls_key"] = pem.server_key.read_text()
    for name, text in texts.items():
        replace_file(tmp_path / name, text)
    files = {name: str(tmp_path / name) for name in texts}
    with closing(Server(program, **node_settings(tmp_path)[0], **files)) as made:
        yield made


def failing(node: Server) -> list[str]:
    return re.findall(r'reload_failing{file="(.*)"} 1', node.get("/metrics", WAIT_S))


def test_the_ready_file_and_the_banner(node: Server) -> None:
    node.start()
    names = ["url", "listen", "http-listen", "peer", "slot", "mode", "pid"]
    assert [name for name, _ in node.ready] == names
    assert (node.values("slot"), node.values("mode")) == (["0"], ["cluster"])
    node.logs("will serve clients as soon as a majority of the nodes is running")
    assert "mode       cluster: slot 0 of 3; data is in " in node.log
    assert "if all nodes are empty, their new cluster knows no older tickets" in node.log
    assert f"peers      {node.values('peer')[0]}\n" in node.log


def test_the_log_line_of_the_start(node: Server) -> None:
    node.arguments = ["--log-format=json"]
    node.start()
    node.logs('"started"')
    (started,) = (json.loads(line) for line in node.log.splitlines() if '"started"' in line)
    assert (started["mode"], started["slot"]) == ("cluster", 0)
    assert started["peers"] == node.values("peer")


@pytest.mark.parametrize(
    ("setting", "text", "label", "what", "cause"),
    [
        ("http_token_file", "", "http-token-file", "token", "no secret"),
        ("http_token_file", TEAM, "http-token-file", "token", "would also open /status"),
        ("cluster_secret_file", "", "cluster-secret-file", "peers", "no secret"),
        ("cluster_secret_file", TEAM, "cluster-secret-file", "peers", "would also open the port"),
        ("peer_tls_key", "", "peer-tls", "peers", "--peer-tls-key"),
        ("peer_tls_ca", "", "peer-tls", "peers", "--peer-tls-ca"),
    ],
)
def test_a_bad_file_is_reported_until_it_is_repaired(
    node: Server, tmp_path: Path, setting: str, text: str, label: str, what: str, cause: str
) -> None:
    node.start()
    assert failing(node) == []
    good = (tmp_path / setting).read_text()
    replace_file(tmp_path / setting, text)
    node.send_signal(signal.SIGHUP)
    eventually(lambda: re.search(f"reload_failed what={what}: .*{cause}", node.log), cause)
    eventually(lambda: failing(node) == [label], "the cached metrics show the failure")
    replace_file(tmp_path / setting, good)
    node.send_signal(signal.SIGHUP)
    eventually(lambda: failing(node) == [], "the repair")
    assert not any(secret in node.log for secret in (OLD, TEAM))


def test_changed_files_are_used_without_a_signal(node: Server, tmp_path: Path) -> None:
    def status_with(token: str) -> int:
        request = Request(f"{node.http_url}/status", headers={"Authorization": f"Bearer {token}"})
        try:
            answer = urlopen(request, timeout=WAIT_S)
        except HTTPError as error:
            answer = error
        with answer:
            return answer.status

    def peer_certificate() -> str:
        return ssl.get_server_certificate(node.address_of("peer"), timeout=WAIT_S)

    node.start()
    assert (status_with(OLD), status_with(NEW)) == (200, 401)
    (tmp_path / "new").mkdir()
    pem = make_certificates(tmp_path / "new")
    assert peer_certificate() not in pem.server_cert.read_text()
    replace_file(tmp_path / "http_token_file", NEW)
    replace_file(tmp_path / "cluster_secret_file", f"new {NEW}\nold:exact short\n")
    replace_file(tmp_path / "peer_tls_cert", pem.server_cert.read_text())
    replace_file(tmp_path / "peer_tls_key", pem.server_key.read_text())
    for line in ("what=token\n", "what=peers\n", "what=peers names=new,old\n"):
        node.logs(f"info reloaded {line}")
    assert "the secret 'old' is shorter" in node.log
    assert (status_with(OLD), status_with(NEW)) == (401, 200)
    assert peer_certificate() in pem.server_cert.read_text()
    uses = re.findall(r'expiry_timestamp_seconds{use="(.*)"}', node.get("/metrics", WAIT_S))
    assert sorted(uses) == ["peer", "peer_ca"]
