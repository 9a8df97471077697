"""Runs the cases in `spec/certificates.toml` against both servers."""

import os
import socket
import ssl
import tempfile
import textwrap
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.settings.table import TlsFiles
from ticketing_server.settings.tls import TlsError, TlsReloader
from ticketing_server.testing import ServerBroken

from tests.programs.marks import only_python, only_ticketingd
from tests.programs.servers import Server
from tests.programs.tls.certificate_cases import (
    CASES,
    FILES,
    Case,
    is_ed448_enabled,
)
from tests.programs.tls.certificate_maker import DEFAULTS, certificates_of

pytestmark = pytest.mark.slow

CHANGE_CIPHER_SPEC = bytes.fromhex("140303000101")


@pytest.fixture(params=CASES)
def case(request: pytest.FixtureRequest) -> Case:
    found = CASES[request.param]
    assert found.keys() <= {*DEFAULTS, *FILES, "bad_file", "refused", "unsupported"}
    if "key=ed448" in found.values() and not is_ed448_enabled():
        pytest.skip("this system's OpenSSL has Ed448 turned off")
    return found


@pytest.fixture
def files(case: Case, tmp_path_factory: pytest.TempPathFactory) -> TlsFiles:
    # The case's name must not be in the path, where it could pass for the reason in a message.
    folder, made = tmp_path_factory.mktemp("files"), certificates_of(case)
    for name, default in FILES.items():
        text = case.get(name, default).format_map(made)
        (folder / name).write_bytes(text.encode(errors="surrogateescape"))
    return TlsFiles(folder / "cert_file", folder / "key_file", folder / "ca_file")


@pytest.fixture(params=["TLSv1_2", "TLSv1_3"])
def client(request: pytest.FixtureRequest, files: TlsFiles) -> ssl.SSLContext:
    folder = files.cert.parent
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.maximum_version = ssl.TLSVersion[request.param]
    context.set_ciphers("DEFAULT:@SECLEVEL=0")  # The server must be the one to refuse a weak key.
    context.load_verify_locations(folder / "client_trusts")
    if (folder / "sends").read_bytes():
        context.load_cert_chain(folder / "sends", folder / "client_key")
    return context


def shake_hands(server: ssl.SSLContext, client: ssl.SSLContext) -> None:
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client_end = client.wrap_bio(to_client, to_server)
    server_end = server.wrap_bio(to_server, to_client, server_side=True)
    for end in (client_end, server_end, client_end):
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    server_end.do_handshake()


@only_python("It calls the reference's loader.")
def test_the_reference(case: Case, files: TlsFiles, client: ssl.SSLContext) -> None:
    if "bad_file" in case:
        with pytest.raises(TlsError, match=case["bad_file"]):
            TlsReloader(files)
    elif "refused" in case:
        with pytest.raises(ssl.SSLError, match=r"verify failed|did not return a certificate"):
            shake_hands(TlsReloader(files).context, client)
    else:
        shake_hands(TlsReloader(files).context, client)


def is_greeted(server: Server, client: ssl.SSLContext) -> bool:
    with socket.create_connection(server.address, WAIT_S) as plain:
        try:
            with client.wrap_socket(plain) as secured:
                return bool(secured.recv(1))
        except ssl.SSLCertVerificationError:
            raise
        except ssl.SSLError, ConnectionError:
            return False


@pytest.fixture
def server(program: list[str], files: TlsFiles) -> Iterator[Server]:
    cert, key, ca = map(str, files.paths())
    with closing(Server(program, tls_cert=cert, tls_key=key, tls_client_ca=ca)) as made:
        yield made


@only_ticketingd("`test_the_reference` has the same cases.")
def test_ticketingd(case: Case, client: ssl.SSLContext, server: Server) -> None:
    try:
        server.start()
    except ServerBroken:
        reason = case.get("bad_file", case.get("unsupported"))
        assert reason is not None, server.log
        assert reason in server.log
        return
    assert "bad_file" not in case
    reason = case.get("refused", case.get("unsupported"))
    assert is_greeted(server, client) == (reason is None), server.log
    if reason is not None:
        assert reason in server.logs("tls_failed")


@only_ticketingd("OpenSSL checks it for the Python server.")
@pytest.mark.parametrize("case", ["plain", "self-signed"], indirect=True)
@pytest.mark.parametrize("client", ["TLSv1_2"], indirect=True)
def test_a_client_must_prove_that_it_has_the_key(client: ssl.SSLContext, server: Server) -> None:
    """ticketingd checks this signature itself in TLS 1.2, and leaves it to rustls in TLS 1.3."""
    server.start()
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    end = client.wrap_bio(incoming, outgoing)
    with socket.create_connection(server.address, WAIT_S) as plain:
        while True:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
            if CHANGE_CIPHER_SPEC in (flight := bytearray(outgoing.read())):
                break
            plain.sendall(flight)
            assert incoming.write(plain.recv(65536))
        flight[flight.index(CHANGE_CIPHER_SPEC) - 1] ^= 1  # The last byte of the signature.
        plain.sendall(flight)
        assert "a signature of the client" in server.logs("tls_failed")


@only_python("It calls the reference's loader.")
@pytest.mark.parametrize("case", ["crlf", "trusted", "text-between"], indirect=True)
def test_the_reference_needs_no_writable_folder(
    files: TlsFiles, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files.cert.write_text(files.cert.read_text(), "utf-8-sig")
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "absent"))
    assert TlsReloader(files).expires_unix_s.keys() == {"server", "client_ca"}
    files.cert.write_text(textwrap.indent(files.cert.read_text("utf-8-sig"), " "))
    if hasattr(os, "memfd_create"):
        assert TlsReloader(files).expires_unix_s.keys() == {"server", "client_ca"}
        monkeypatch.delattr(os, "memfd_create")
    with pytest.raises(TlsError, match=r"--tls-cert: .* without indentation"):
        TlsReloader(files)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    assert TlsReloader(files).expires_unix_s.keys() == {"server", "client_ca"}
