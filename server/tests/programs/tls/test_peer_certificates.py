"""Tests that a node which dials another admits the same certificates as the reference.

The cases are those of `spec/certificates.toml`, with the client's certificates at the dialled node.
"""

import socket
import ssl
from contextlib import closing
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.settings.table import TlsFiles
from ticketing_server.settings.tls import dial_context
from ticketing_server.testing import free_ports

from tests.programs.marks import starts_both
from tests.programs.servers import Server
from tests.programs.tls.certificate_cases import CASES, FILES, Case, is_ed448_enabled
from tests.programs.tls.certificate_maker import certificates_of

pytestmark = [pytest.mark.slow, starts_both]

NOT_ABOUT_THE_OTHER_NODE = {"server", "cert_file", "key_file", "bad_file"}
SHARED = {
    name: case
    for name, case in CASES.items()
    if not case.keys() & NOT_ABOUT_THE_OTHER_NODE and case.get("sends") != ""
}
NAMES = {
    "host=LocalHost": True,
    "name=localhost": True,
    "name=localhost host=other": False,
    "host=*": False,
    "name=other": False,
}


def is_admitted(
    program: list[str], folder: Path, case: Case, host: str = "localhost", version: str = "TLSv1_3"
) -> tuple[bool, bool]:
    """Return whether the reference and ticketingd finish a handshake with such a node."""
    made = certificates_of(case)
    for name, default in FILES.items():
        text = case.get(name, default).format_map(made)
        (folder / name).write_bytes(text.encode(errors="surrogateescape"))
    files = TlsFiles(folder / "cert_file", folder / "key_file", folder / "ca_file", "peer-")
    other = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    other.maximum_version, other.verify_mode = ssl.TLSVersion[version], ssl.CERT_REQUIRED
    other.set_ciphers("DEFAULT:@SECLEVEL=0")  # The dialling node must be the one to refuse.
    other.load_verify_locations(folder / "client_trusts")
    other.load_cert_chain(folder / "sends", folder / "client_key")
    return reference_admits(files, other, host), ticketingd_admits(program, files, other, host)


def reference_admits(files: TlsFiles, other: ssl.SSLContext, host: str) -> bool:
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    dialling = dial_context(files).wrap_bio(back, there, server_hostname=host)
    dialled = other.wrap_bio(there, back, server_side=True)
    for end in (dialling, dialled, dialling):
        try:
            end.do_handshake()
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLCertVerificationError:
            return False
    return True


def ticketingd_admits(
    program: list[str], files: TlsFiles, other: ssl.SSLContext, host: str
) -> bool:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(WAIT_S)
        ports = free_ports(5)
        peers = [f"127.0.0.1:{ports[3]}", f"{host}:{listener.getsockname()[1]}"]
        peers.append(f"127.0.0.1:{ports[4]}")
        node = Server(
            program,
            cluster=",".join(f"{peers[slot]}/127.0.0.1:{ports[slot]}" for slot in range(3)),
            slot="0",
            data_dir=str(files.cert.with_name("data")),
            peer_tls_cert=str(files.cert),
            peer_tls_key=str(files.key),
            peer_tls_ca=str(files.client_ca),
        )
        with closing(node):
            node.start()
            with listener.accept()[0] as plain:
                plain.settimeout(WAIT_S)
                try:
                    other.wrap_socket(plain, server_side=True).close()
                except ssl.SSLError, ConnectionError:
                    eventually(lambda: "the certificate was rejected: " in node.log, "a reason")
                    assert "--tls-client-ca" not in node.log
                    return False
    return True


@pytest.mark.parametrize("name", SHARED)
def test_a_chain(program: list[str], tmp_path: Path, name: str) -> None:
    case = SHARED[name]
    if "key=ed448" in case.values() and not is_ed448_enabled():
        pytest.skip("this system's OpenSSL has Ed448 turned off")
    words = case.get("client", "")
    # A certificate of version 1 has no alternative names.
    valid = "name=localhost" if "v1" in words.split() else "host=localhost"
    reference, ours = is_admitted(program, tmp_path, case | {"client": f"{valid} {words}"})
    assert ours == (reference and "unsupported" not in case)


@pytest.mark.parametrize("version", ["TLSv1_2", "TLSv1_3"])
@pytest.mark.parametrize(("words", "is_valid"), NAMES.items())
def test_a_name(
    program: list[str], tmp_path: Path, words: str, is_valid: bool, version: str
) -> None:
    found = is_admitted(program, tmp_path, {"client": words}, version=version)
    assert found == (is_valid, is_valid)


@pytest.mark.parametrize(("purpose", "is_valid"), [("server", True), ("client", False)])
def test_a_purpose(program: list[str], tmp_path: Path, purpose: str, is_valid: bool) -> None:
    case = {"client": f"host=localhost purpose={purpose}"}
    assert is_admitted(program, tmp_path, case) == (is_valid, is_valid)


def test_a_host_name_does_not_stand_for_an_ip_address(program: list[str], tmp_path: Path) -> None:
    case = {"client": "name=127.0.0.1 host=127.0.0.1"}
    assert is_admitted(program, tmp_path, case, "127.0.0.1") == (False, False)
