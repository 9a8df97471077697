"""Tests publishing the Java artifacts, against a fake of Maven Central's Publisher API."""

import email
import hashlib
import io
import json
import shutil
import subprocess
import tempfile
import threading
import zipfile
from collections.abc import Iterator
from contextlib import nullcontext
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import pytest

from tools.release.central import Portal

pytestmark = pytest.mark.skipif(not shutil.which("gpg"), reason="gpg is not installed")

ARTIFACTS = {"client": (".pom", ".jar"), "kotlin": (".pom", ".jar"), "frameworks": (".pom",)}
FILES = [f"io/a/{name}/1/{name}-1{kind}" for name in ARTIFACTS for kind in ARTIFACTS[name]]


class Central(HTTPServer):
    """Refuses a deployment with a published component, as the real one does."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.published: dict[str, bytes] = {}
        self.states: list[str] = []
        self.requests = self.fails_at = 0
        self.portal = Portal(f"http://127.0.0.1:{self.server_port}", pause=lambda _: None)

    def answer(self, route: str, query: dict[str, str], message: bytes) -> str:
        match route:
            case "GET /published":
                folder = "/".join([*query["namespace"].split("."), query["name"], query["version"]])
                found = any(name.startswith(f"{folder}/") for name in self.published)
                return json.dumps({"published": found})
            case "POST /upload":
                _, part = email.message_from_bytes(message).walk()
                assert part.get_param("name", header="Content-Disposition") == "bundle"
                archive = part.get_payload(decode=True)
                assert isinstance(archive, bytes)
                with zipfile.ZipFile(io.BytesIO(archive)) as zipped:
                    files = {name: zipped.read(name) for name in zipped.namelist()}
                if files.keys() & self.published.keys():
                    self.states = ["FAILED"]
                elif query["publishingType"] == "AUTOMATIC":
                    self.states = ["VALIDATED", "PUBLISHED"]
                    self.published |= files
                else:
                    self.states = ["VALIDATING", "VALIDATED"]
                return "an-id"
            case "POST /status":
                state = self.states.pop(0) if self.states[1:] else self.states[0]
                return json.dumps({"deploymentState": state, "errors": {"a": ["it exists"]}})
        assert (route, self.states) == ("DELETE /deployment/an-id", ["VALIDATED"])
        self.states = []
        return ""


class Handler(BaseHTTPRequestHandler):
    server: Central

    def respond(self) -> None:
        url = urlsplit(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers["Authorization"] != "Bearer dXNlcjp3b3Jk":
            self.send_error(401)
            return
        message = f"Content-Type: {self.headers['Content-Type']}\r\n\r\n".encode() + body
        text = self.server.answer(f"{self.command} {url.path}", dict(parse_qsl(url.query)), message)
        self.server.requests += 1
        self.send_response(502 if self.server.requests == self.server.fails_at else 200)
        self.end_headers()
        self.wfile.write(text.encode())

    do_GET = do_POST = do_DELETE = respond  # noqa: N815


@pytest.fixture(scope="module")
def gpg() -> Iterator[list[str]]:
    """Yield the command for a gpg that has a new key."""
    with tempfile.TemporaryDirectory() as home:
        command = ["gpg", "--homedir", home, "--batch", "--pinentry-mode=loopback"]
        command.append("--passphrase=two words")
        subprocess.run([*command, "--quick-generate-key", "Test", "ed25519", "sign"], check=True)
        yield command
        subprocess.run(["gpgconf", "--homedir", home, "--kill", "gpg-agent"], check=True)


@pytest.fixture(scope="module")
def key(gpg: list[str]) -> str:
    return subprocess.check_output([*gpg, "--armor", "--export-secret-keys"], text=True)


@pytest.fixture
def central(key: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Central]:
    for name in [*FILES, "io/a/client/maven-metadata.xml", "io/a/client/1/_remote.repositories"]:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(name)
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setenv("CENTRAL_USERNAME", "user")
    monkeypatch.setenv("CENTRAL_PASSWORD", "word")
    monkeypatch.setenv("MAVEN_GPG_KEY", key)
    monkeypatch.setenv("MAVEN_GPG_PASSPHRASE", "two words")
    with Central() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def _fake_signatures(monkeypatch: pytest.MonkeyPatch) -> None:
    """Save the seconds that gpg takes to unlock a key."""
    monkeypatch.setattr("tools.release.central.signer", lambda: nullcontext(lambda _: b"signed"))


def test_the_built_files_are_signed_and_published(
    central: Central, gpg: list[str], tmp_path: Path
) -> None:
    central.portal.publish(tmp_path, dry_run=False)
    assert central.states == ["PUBLISHED"]
    kinds = ("", ".asc", ".md5", ".sha1")
    assert set(central.published) == {name + kind for name in FILES for kind in kinds}
    for name in FILES:
        assert central.published[name] == name.encode()
        assert central.published[f"{name}.sha1"].decode() == hashlib.sha1(name.encode()).hexdigest()
        signature = central.published[f"{name}.asc"]
        subprocess.run([*gpg, "--verify", "-", tmp_path / name], input=signature, check=True)


@pytest.mark.parametrize("lost", [1, 4, 5], ids=["question", "upload", "status"])
@pytest.mark.usefixtures("_fake_signatures")
def test_publishing_finishes_after_a_lost_answer(
    lost: int, central: Central, tmp_path: Path
) -> None:
    central.fails_at = lost
    with pytest.raises(SystemExit, match="502"):
        central.portal.publish(tmp_path, dry_run=False)
    central.portal.publish(tmp_path, dry_run=False)
    assert set(FILES) <= set(central.published)


@pytest.mark.usefixtures("_fake_signatures")
def test_a_published_component_is_left_out(central: Central, tmp_path: Path) -> None:
    central.published[FILES[0]] = b"earlier"
    central.portal.publish(tmp_path, dry_run=False)
    assert central.published[FILES[0]] == b"earlier"
    assert set(FILES[2:]) <= set(central.published)


@pytest.mark.usefixtures("_fake_signatures")
def test_a_refusal_shows_its_cause(
    central: Central, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    central.published[FILES[0]] = b"still being published"
    monkeypatch.setattr(Portal, "_has", lambda *_: False)
    with pytest.raises(SystemExit, match="it exists"):
        central.portal.publish(tmp_path, dry_run=False)


@pytest.mark.usefixtures("_fake_signatures")
def test_a_dry_run_validates_and_drops_the_deployment(central: Central, tmp_path: Path) -> None:
    central.portal.publish(tmp_path, dry_run=True)
    assert (central.published, central.states, central.requests) == ({}, [], len(ARTIFACTS) + 4)


@pytest.mark.parametrize(
    ("name", "value", "cause"),
    [
        ("CENTRAL_PASSWORD", "wrong", "401"),
        ("MAVEN_GPG_KEY", "", "MAVEN_GPG_KEY must be set"),
        ("MAVEN_GPG_PASSPHRASE", "wrong", "check MAVEN_GPG_KEY and MAVEN_GPG_PASSPHRASE"),
    ],
)
def test_a_wrong_secret_stops_the_upload(
    name: str,
    value: str,
    cause: str,
    central: Central,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv(name, value)
    with pytest.raises(SystemExit, match=cause):
        central.portal.publish(tmp_path, dry_run=False)
    assert central.states == []
