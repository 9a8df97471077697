"""Tests that a malformed extension lifts no limit, and matters only where a rule reads it."""

import socket
import ssl
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from cryptography import x509
from ticketing_conformance.polling import WAIT_S

from tests.programs.marks import only_ticketingd
from tests.programs.servers import Server, run
from tests.programs.tls.certificate_maker import DEFAULTS, SEQUENCE, Certificate, wrap

pytestmark = pytest.mark.slow

NULL = bytes.fromhex("0500")
EXTENSIONS = {
    "basicConstraints": "2.5.29.19",
    "keyUsage": "2.5.29.15",
    "extendedKeyUsage": "2.5.29.37",
    "nsCertType": "2.16.840.1.113730.1.1",
    "subjectAltName": "2.5.29.17",
    "nameConstraints": "2.5.29.30",
    "subjectKeyIdentifier": "2.5.29.14",
    "authorityKeyIdentifier": "2.5.29.35",
    "nsComment": "2.16.840.1.113730.1.13",
    "authorityInfoAccess": "1.3.6.1.5.5.7.1.1",
    "long": "1.2" + ".3" * 60,
}
UNREAD = ["nsComment", "authorityInfoAccess", "long"]


class Altered(Certificate):
    """A certificate in which one extension may have any bytes as its value."""

    replacement: x509.UnrecognizedExtension | None = None

    def _extensions(self) -> Iterator[tuple[x509.ExtensionType, bool]]:
        for extension, is_critical in super()._extensions():
            if not self.replacement or extension.oid != self.replacement.oid:
                yield extension, is_critical
        if self.replacement:
            yield self.replacement, self.replacement.oid.dotted_string == EXTENSIONS["long"]


@contextmanager
def serving(
    program: list[str], folder: Path, holder: str, extension: str, value: bytes
) -> Iterator[Server]:
    """Start a server that trusts `ca` and `other`, after altering the certificate `holder`."""
    made: dict[str, Altered] = {}
    for name, words in DEFAULTS.items():
        made[name] = Altered(name, f"{words} name={name}.example", made)
    oid = x509.ObjectIdentifier(EXTENSIONS[extension])
    made[holder].replacement = x509.UnrecognizedExtension(oid, value)
    files = {
        "tls_cert": "{server}",
        "tls_key": "{server:key}",
        "tls_client_ca": "{ca}{other}",
    }
    for name, text in (files | {"client": "{client}{client:key}"}).items():
        (folder / name).write_text(text.format_map(made))
    with Server(program, **{name: str(folder / name) for name in files}) as server:
        yield server


def is_greeted(server: Server, folder: Path) -> bool:
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    client.verify_mode = ssl.CERT_NONE
    client.load_cert_chain(folder / "client")
    with (
        suppress(ssl.SSLError, ConnectionError),
        socket.create_connection(server.address, WAIT_S) as plain,
        client.wrap_socket(plain) as secured,
    ):
        return bool(secured.recv(1))
    return False


@only_ticketingd("OpenSSL reads the extensions for the Python server.")
@pytest.mark.parametrize("extension", [name for name in EXTENSIONS if name not in UNREAD])
def test_an_authority_is_refused_if_a_rule_needs_the_extension(
    program: list[str], tmp_path: Path, extension: str
) -> None:
    with serving(program, tmp_path, "ca", extension, NULL) as server:
        assert not is_greeted(server, tmp_path)
        assert f"has a malformed {extension} extension" in server.logs("tls_failed")


@only_ticketingd("OpenSSL refuses to present such a certificate.")
def test_the_common_name_does_not_replace_malformed_alternative_names(
    program: list[str], tmp_path: Path
) -> None:
    with serving(program, tmp_path, "server", "subjectAltName", NULL) as server:
        trust = [f"--tls-ca={tmp_path}/tls_cert", "--tls-name=server.example"]
        done = run(program, "admin", "status", "--address={}:{}".format(*server.address), *trust)
    assert "has a malformed subjectAltName extension" in done.stderr


@pytest.mark.parametrize(
    ("holder", "extension"),
    [("other", "keyUsage"), ("ca", "nsComment"), ("client", "authorityInfoAccess")],
)
def test_an_unused_authority_or_extension_does_no_harm(
    program: list[str], tmp_path: Path, holder: str, extension: str
) -> None:
    with serving(program, tmp_path, holder, extension, NULL) as server:
        assert is_greeted(server, tmp_path), server.log


@only_ticketingd("OpenSSL doesn't name the extension.")
def test_a_long_identifier_is_not_logged(program: list[str], tmp_path: Path) -> None:
    with serving(program, tmp_path, "client", "long", NULL) as server:
        assert not is_greeted(server, tmp_path)
        assert "unknown critical extension (unreadable)" in server.logs("tls_failed")


def subtree(host: bytes) -> bytes:
    return wrap(SEQUENCE, wrap(0x82, host))


@pytest.mark.parametrize(
    "constraints",
    [
        wrap(0xA0, subtree(b"\xff.example")),
        wrap(0xA0, subtree(b"a.example"), NULL),
        wrap(0xA1, subtree(b"client.example"), NULL),
    ],
    ids=["not-utf-8", "permitted", "excluded"],
)
def test_name_constraints_hold_even_if_a_part_is_malformed(
    program: list[str], tmp_path: Path, constraints: bytes
) -> None:
    value = wrap(SEQUENCE, constraints)
    with serving(program, tmp_path, "ca", "nameConstraints", value) as server:
        assert not is_greeted(server, tmp_path)
