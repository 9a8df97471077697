"""Tests `ticketingd certificates`, alone and on the files of `ticketing-server certificates`."""

import subprocess
from ipaddress import ip_address
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.x509.verification import PolicyBuilder, Store
from ticketing_server import certificates
from ticketing_server.authority import load_authority

from tests.programs.marks import starts_both

pytestmark = [pytest.mark.slow, starts_both]


def make(program: list[str], folder: Path, *words: str) -> tuple[int, str]:
    command = [*program, "certificates", str(folder), *words]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.returncode, done.stderr


def read(folder: Path, stem: str) -> x509.Certificate:
    """Return a certificate, after checking that its key belongs to it."""
    return load_authority(folder / f"{stem}.pem", folder / f"{stem}.key").certificate


def verify(folder: Path, host: x509.DNSName | x509.IPAddress) -> None:
    authority = read(folder, "ca")
    verifier = PolicyBuilder().store(Store([authority])).build_server_verifier(host)
    verifier.verify(read(folder, "server"), [])
    read(folder, "client").verify_directly_issued_by(authority)


def contents(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def test_the_files_are_like_those_of_the_reference(program: list[str], tmp_path: Path) -> None:
    own, reference = tmp_path / "new/own", tmp_path / "reference"
    hosts = ["--host", "a.example, 2001:db8::1", "--host=192.0.2.1", "--host", "*.b.example"]
    assert make(program, own, *hosts) == (0, "")
    certificates.run([str(reference), *hosts])
    verify(own, x509.DNSName("a.example"))
    verify(own, x509.IPAddress(ip_address("2001:db8::1")))

    def facts(folder: Path, stem: str) -> object:
        one = read(folder, stem)
        random = x509.SubjectKeyIdentifier | x509.AuthorityKeyIdentifier
        extensions = {it.oid: None if isinstance(it.value, random) else it for it in one.extensions}
        modes = [(folder / f"{stem}.{kind}").stat().st_mode for kind in ("pem", "key")]
        lifetime = one.not_valid_after_utc - one.not_valid_before_utc
        algorithms = one.public_key().curve.name, one.signature_algorithm_oid
        return one.subject, lifetime, algorithms, extensions, modes

    assert contents(own).keys() == contents(reference).keys()
    for stem in ("ca", "server", "client"):
        assert facts(own, stem) == facts(reference, stem)


def test_each_program_renews_the_certificates_of_the_other(
    program: list[str], tmp_path: Path
) -> None:
    certificates.run([str(tmp_path), "--host=a.example"])
    authority = read(tmp_path, "ca")
    (tmp_path / "server.key").chmod(0o640)
    assert make(program, tmp_path, "--renew", "--host=b.example") == (0, "")
    verify(tmp_path, x509.DNSName("b.example"))
    assert read(tmp_path, "ca") == authority
    assert (tmp_path / "server.key").stat().st_mode & 0o777 == 0o640

    make(program, tmp_path / "own", "--host=a.example")
    certificates.run([str(tmp_path / "own"), "--renew", "--host=b.example"])
    verify(tmp_path / "own", x509.DNSName("b.example"))


def test_a_refusal_names_its_cause_and_changes_nothing(program: list[str], tmp_path: Path) -> None:
    def refusal(*words: str) -> str:
        before = contents(tmp_path)
        code, text = make(program, tmp_path, *words)
        assert (code, contents(tmp_path)) == (2, before)
        return text

    assert "needs a directory and --host" in refusal()
    for host in ("a:5225", "", "a b", "[::1]", "a.example."):
        assert "without a port" in refusal("--host", host)
    make(program, tmp_path, "--host=a")
    assert "already contains ca.pem" in refusal("--host=b")
    (tmp_path / "ca.key").write_bytes((tmp_path / "client.key").read_bytes())
    assert "does not belong to" in refusal("--host=b", "--renew")
    (tmp_path / "ca.key").unlink()
    assert "there is no ca.key" in refusal("--host=b", "--renew")
