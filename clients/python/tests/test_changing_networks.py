"""Tests host names with several addresses, and certificate files that change or are missing."""

import shutil
import socket
import ssl
import warnings
from pathlib import Path
from typing import Any

import pytest
import ticketing.sync
from both_apis import fails, use
from ticketing import ConnectionFailedError, InvalidArgumentError, TlsOptions
from ticketing_server.testing import Certificates, ServerThread, free_ports, make_certificates
from waiting import LONG, run


@pytest.mark.slow
@pytest.mark.needs_loopback_range
def test_the_second_address_is_used_if_the_first_never_greets(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """REQ-CONNECT-ADDRESSES: it accepts connections, but never greets."""
    (port,) = free_ports(1)
    real = socket.getaddrinfo

    def resolve(host: str, *rest: Any, **options: Any) -> list[Any]:
        hosts = ("127.0.0.2", "127.0.0.1") if host == "locks.test" else (host,)
        return [entry for one in hosts for entry in real(one, *rest, **options)]

    with ServerThread(listen=f"127.0.0.1:{port}"), socket.create_server(("127.0.0.2", port)):
        monkeypatch.setattr(socket, "getaddrinfo", resolve)
        run(use, f"ticketing://locks.test:{port}")


def tls_server(files: Certificates, port: int = 0) -> ServerThread:
    return ServerThread(
        listen=f"127.0.0.1:{port}",
        tls_cert=str(files.server_cert),
        tls_key=str(files.server_key),
        tls_client_ca=str(files.ca),
    )


def test_renewed_certificates_are_used_for_the_next_connection(tmp_path: Path) -> None:
    """REQ-TLS-REREAD: the authority, the certificate and the key are all replaced."""
    folders = [tmp_path / "current", tmp_path / "renewed"]
    for folder in folders:
        folder.mkdir()
    current, renewed = map(make_certificates, folders)
    (port,) = free_ports(1)
    url = f"ticketings://127.0.0.1:{port}"
    tls = TlsOptions(current.ca, current.client_cert, current.client_key)

    async def main() -> None:
        with tls_server(current, port):
            client = await ticketing.connect(url, tls=tls, reply_timeout=LONG)
            blocking = ticketing.sync.connect(url, tls=tls, reply_timeout=LONG)
            shutil.copytree(folders[1], folders[0], dirs_exist_ok=True)
        try:
            with tls_server(renewed, port):
                await client.ping()
                blocking.ping()
        finally:
            blocking.close()
            await client.close()

    run(main)


def test_a_new_ca_file_is_loaded_although_the_key_file_was_deleted(tmp_path: Path) -> None:
    """REQ-TLS-REREAD"""
    folders = [tmp_path / "current", tmp_path / "renewed"]
    for folder in folders:
        folder.mkdir()
    current, renewed = map(make_certificates, folders)
    (port,) = free_ports(1)
    tls = TlsOptions(current.ca, current.client_cert, current.client_key)
    with tls_server(current, port):
        client = ticketing.sync.connect(f"ticketings://127.0.0.1:{port}", tls=tls)
        Path(current.client_key).unlink()
        new_authority = Path(renewed.ca).read_bytes()
        shutil.copy(current.ca, renewed.ca)  # the new server still accepts the old client
        Path(current.ca).write_bytes(new_authority)
    with client, tls_server(renewed, port):
        client.ping()


def test_a_bare_context_does_not_turn_verification_off(tmp_path: Path) -> None:
    """REQ-TLS-VERIFY: `ssl.SSLContext()` checks neither the certificate nor the name."""
    files = make_certificates(tmp_path)
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        context = ssl.SSLContext()
    context.load_cert_chain(files.client_cert, files.client_key)
    with tls_server(files) as server:
        url = f"ticketings://127.1:{server.address[1]}"  # a name that is not in the certificate
        assert "any certificate" in fails(url, InvalidArgumentError, tls=context)
        context.load_verify_locations(files.ca)
        context.verify_mode = ssl.CERT_REQUIRED
        assert "name from the certificate" in fails(url, ConnectionFailedError, tls=context)


def test_a_missing_system_ca_file_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """OpenSSL ignores the missing file, so the certificate would only seem to be untrusted."""
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "typo.pem"))
    with tls_server(make_certificates(tmp_path)) as server:
        assert "typo.pem' is not a file" in fails(server.url, ConnectionFailedError)


def test_a_tls_file_behind_a_bad_path_is_not_called_missing(tmp_path: Path) -> None:
    """`Path.is_file` hides every error, such as this one or a closed directory."""
    (loop := tmp_path / "loop").symlink_to(loop)
    with pytest.raises(InvalidArgumentError, match="can't be read: Too many levels"):
        TlsOptions(ca_file=loop / "ca.pem").context()
