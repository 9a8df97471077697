"""Tests `certificates --renew` with authorities that `openssl` has made."""

import shutil
import subprocess
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S

from tests.programs.marks import only_python, only_ticketingd
from tests.programs.servers import run

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed"),
]

P256 = "ec -pkeyopt ec_paramgen_curve:P-256"
COMPOSITE_NAMES = ["/DC=com/DC=example/CN=ca", "/OU=a/OU=a/CN=ca", "/O=example+CN=ca"]


def openssl(folder: Path, *words: str) -> None:
    subprocess.run(["openssl", *words], cwd=folder, check=True, timeout=WAIT_S)


def make_authority(
    folder: Path, name: str = "/CN=ca", key: str = P256, mask: str = "utf8only", extension: str = ""
) -> None:
    (folder / "config").write_text(
        f"[req]\ndistinguished_name = name\nstring_mask = {mask}\nx509_extensions = extensions\n"
        f"[name]\n[extensions]\nbasicConstraints = critical, CA:TRUE\n{extension}\n"
    )
    words = "req -x509 -config config -nodes -days 3000 -utf8 -multivalue-rdn"
    files = "-keyout ca.key -out ca.pem"
    openssl(folder, *f"{words} {files} -newkey {key}".split(), "-subj", name)


def renew(program: list[str], folder: Path) -> subprocess.CompletedProcess[str]:
    return run(program, "certificates", str(folder), "--renew", "--host=a.example")


def check_renewal(program: list[str], folder: Path) -> None:
    done = renew(program, folder)
    assert (done.returncode, done.stderr) == (0, "")
    for role in ("server", "client"):
        openssl(folder, "verify", "-CAfile", "ca.pem", "-purpose", f"ssl{role}", f"{role}.pem")


def refusal(program: list[str], folder: Path) -> str:
    before = set(folder.iterdir())
    done = renew(program, folder)
    assert (done.returncode, set(folder.iterdir())) == (2, before), done.stderr
    return done.stderr


@pytest.mark.parametrize(
    "differences",
    [
        {"name": "/C=CH/L=Zürich/DC=example/OU=a/CN=ca/emailAddress=ca@a.example"},
        {"mask": "nombstr"},
        {"name": "/CN=認証", "mask": "pkix"},
        {"extension": "subjectKeyIdentifier = none\nauthorityKeyIdentifier = none"},
        {"extension": "subjectKeyIdentifier = 0102\nauthorityKeyIdentifier = none"},
        {"key": "ec -pkeyopt ec_paramgen_curve:P-384"},
        {"key": "ed25519"},
        {"key": "rsa:2048"},
    ],
    ids=["long-name", "printable", "utf-16", "no-id", "short-id", "p384", "ed25519", "rsa"],
)
def test_an_ordinary_authority_signs(
    program: list[str], tmp_path: Path, differences: dict[str, str]
) -> None:
    make_authority(tmp_path, **differences)
    check_renewal(program, tmp_path)


@only_ticketingd("The next test has the reference.")
@pytest.mark.parametrize("name", COMPOSITE_NAMES)
def test_a_name_that_would_be_copied_wrongly_is_refused(
    program: list[str], tmp_path: Path, name: str
) -> None:
    make_authority(tmp_path, name)
    assert "use ticketing-server certificates" in refusal(program, tmp_path)


@only_python("ticketingd refuses these names, and recommends the reference.")
@pytest.mark.parametrize("name", COMPOSITE_NAMES)
def test_the_reference_copies_such_a_name(program: list[str], tmp_path: Path, name: str) -> None:
    make_authority(tmp_path, name)
    check_renewal(program, tmp_path)


@pytest.mark.parametrize(
    ("differences", "cause"),
    [
        ({"name": "/CN=Zürich", "mask": "nombstr"}, "has a name"),
        ({"extension": "keyUsage = DER:0500"}, "has a malformed"),
        ({"key": "rsa-pss -pkeyopt rsa_keygen_bits:2048"}, "ca.key"),
    ],
    ids=["latin-1", "malformed", "pss"],
)
def test_an_authority_that_neither_program_can_use_is_refused(
    program: list[str], tmp_path: Path, differences: dict[str, str], cause: str
) -> None:
    make_authority(tmp_path, **differences)
    assert cause in refusal(program, tmp_path)
