"""Tests `ticketing-server certificates`.

The certificates must work for a TLS cluster, and existing files must never be overwritten.
"""

import errno
import os
import ssl
import subprocess
import sys
from pathlib import Path

import pytest
from ticketing_server import certificates
from ticketing_server.cli import main
from ticketing_server.dispatcher.connections import LANGUAGES

from tools.builds.environments import ROOT
from tools.testing.code_blocks import code_blocks

KEYS = ("ca.key", "server.key", "client.key")
CERTIFICATES = ("ca.pem", "server.pem", "client.pem")


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """The output folder for the certificates, which doesn't exist yet."""
    return tmp_path / "new" / "certificates"


def contents(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def verify(folder: Path) -> None:
    """Check that the certificate is valid for use by both servers and clients.

    This uses strict X.509 verification, as Python 3.13 does by default.
    """
    for purpose in ("sslserver", "sslclient"):
        words = ["-x509_strict", "-purpose", purpose, "-CAfile", "ca.pem", "server.pem"]
        subprocess.run(["openssl", "verify", *words], cwd=folder, check=True, capture_output=True)


def test_it_prints_the_lines_for_every_language() -> None:
    named = {language.lower().replace("#", "sharp") for language in certificates.CLIENT_LINES}
    assert named == LANGUAGES


def refusal(capsys: pytest.CaptureFixture[str], *words: str) -> str:
    """Run the command, check that it fails with exit code 2, and return the error message."""
    assert main(["certificates", *words]) == 2
    out, err = capsys.readouterr()
    assert not out
    assert err.startswith("ticketing-server: ")
    return err.removeprefix("ticketing-server: ")


def test_only_the_owner_can_read_the_keys(folder: Path) -> None:
    certificates.run([str(folder), "--host", "a.example"])
    modes = {path.name: path.stat().st_mode & 0o777 for path in folder.iterdir()}
    assert modes == dict.fromkeys(KEYS, 0o600) | dict.fromkeys(CERTIFICATES, 0o644)


def test_every_host_is_in_the_certificate_and_in_the_url(folder: Path) -> None:
    advice = certificates.run([str(folder), "--host", "a.example,::1", "--host", "*.b.example"])
    found = ssl._ssl._test_decode_cert(str(folder / "server.pem"))["subjectAltName"]
    assert found == (
        ("DNS", "a.example"),
        ("IP Address", "0:0:0:0:0:0:0:1"),
        ("DNS", "*.b.example"),
    )
    assert "TICKETING_URL=ticketings://a.example:5225,[::1]:5225 " in advice


def test_a_file_is_replaced_only_if_asked(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    certificates.run([str(folder), "--host", "a"])
    first = contents(folder)
    assert f"{folder} already contains ca.pem, ca.key, server.pem" in (
        refusal(capsys, str(folder), "--host", "b")
    )
    assert contents(folder) == first
    certificates.run([str(folder), "--host", "b", "--renew"])
    verify(folder)
    second = contents(folder)
    assert {name for name in first if first[name] == second[name]} == {"ca.pem", "ca.key"}
    context = ssl.create_default_context(cafile=folder / "ca.pem")
    context.load_cert_chain(folder / "server.pem", folder / "server.key")


def test_a_renewed_file_keeps_its_owner_and_mode(
    folder: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    certificates.run([str(folder), "--host", "a"])
    key = folder / "server.key"
    key.chmod(0o640)
    (folder / "client.key").unlink()
    if os.geteuid() == 0:
        os.chown(key, 12_345, 23_456)
    before, first = key.stat(), contents(folder)
    certificates.run([str(folder), "--host", "a", "--renew"])
    after = key.stat()
    assert key.read_bytes() != first["server.key"]
    assert (after.st_mode, after.st_uid, after.st_gid) == (
        before.st_mode,
        before.st_uid,
        before.st_gid,
    )
    assert (folder / "client.key").stat().st_mode & 0o777 == 0o600

    def refuse(path: Path, user: int, group: int) -> None:
        raise PermissionError

    second = contents(folder)
    monkeypatch.setattr(os, "chown", refuse)
    said = refusal(capsys, str(folder), "--host", "a", "--renew")
    assert said.startswith(f"only root can replace {folder / 'server.pem'} and keep its owner")
    assert contents(folder) == second


def test_refusals_say_what_to_do(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = folder.parent
    file.write_text("")
    for words, said in [
        (
            (str(folder), "--host", "a:5225"),
            "--host must be a host name or an IP address, without a port (got 'a:5225')",
        ),
        (
            (str(folder), "--host", "a,"),
            "--host must be a host name or an IP address, without a port (got '')",
        ),
        ((str(folder),), "the following arguments are required: --host\n  try: ticketing-server"),
        (
            (str(folder), "--host", "a", "--renew"),
            "--renew needs an authority, but there is no ca.pem and no ca.key in",
        ),
        ((str(file), "--host", "a"), f"{file}: File exists"),
    ]:
        assert refusal(capsys, *words).startswith(said)


def test_the_commands_in_the_documentation_make_the_same(tmp_path: Path) -> None:
    page = (ROOT / "docs" / "operate" / "tls.md").read_text()
    commands = code_blocks(page.split("## With OpenSSL\n")[1], "sh")[0]
    subprocess.run(["bash", "-eu", "-c", commands], cwd=tmp_path, check=True, capture_output=True)
    verify(tmp_path)
    assert all((tmp_path / name).stat().st_mode & 0o77 == 0 for name in ("ca.key", "server.key"))
    certificates.run([str(tmp_path), "--host", "a", "--renew"])
    verify(tmp_path)


def test_a_failure_leaves_nothing_behind(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(path: Path, data: bytes) -> None:
        raise OSError(errno.ENOSPC, "No space left")

    monkeypatch.setattr(Path, "write_bytes", fail)
    with pytest.raises(certificates.CertificatesError, match=f"^{folder}: No space left"):
        certificates.run([str(folder), "--host", "a"])
    assert not list(folder.iterdir())


def test_no_other_program_is_needed(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setenv("PATH", "")
        certificates.run([str(folder), "--host", "a"])
    verify(folder)


@pytest.mark.parametrize(
    ("source", "said"), [("client.key", "does not belong to"), ("ca.pem", "contains no private")]
)
def test_an_authority_that_cannot_sign_is_refused(
    folder: Path, capsys: pytest.CaptureFixture[str], source: str, said: str
) -> None:
    certificates.run([str(folder), "--host", "a"])
    (folder / "ca.key").write_bytes((folder / source).read_bytes())
    message = refusal(capsys, str(folder), "--host", "a", "--renew")
    assert message.startswith(f"{folder / 'ca.key'} {said}")


def test_a_server_without_tls_does_not_load_cryptography() -> None:
    script = "import sys, ticketing_server.cli, ticketing_server.testing; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    assert "cryptography" not in loaded
