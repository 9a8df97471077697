"""Tests that both servers and `ticketing-admin` name the real cause of a TLS problem."""

import re
import shlex
import shutil
import signal
import socket
import ssl
import struct
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.testing import free_ports

from tests.programs.admin_tool import Tool
from tests.programs.marks import sampled_in_python
from tests.programs.servers import Server
from tests.programs.tls.certificate_files import PREFIXES, TlsFiles, check

pytestmark = pytest.mark.slow

LISTEN = {"": "listen", "admin-": "admin-listen", "peer-": "peer"}


@pytest.fixture
def files(tmp_path_factory: pytest.TempPathFactory) -> TlsFiles:
    # The test's name must not be in the path, where it could pass for the cause in a message.
    return TlsFiles(tmp_path_factory.mktemp("files"))


def presented(address: tuple[str, int]) -> bytes | None:
    """Return the certificate that a port presents."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["http/1.1", "h2"])
    with context.wrap_socket(socket.create_connection(address, WAIT_S)) as secured:
        return secured.getpeercert(binary_form=True)


def reload_until(server: Server, pattern: str) -> None:
    seen = len(server.log)
    server.send_signal(signal.SIGHUP)
    eventually(lambda: re.search(pattern, server.log[seen:]), f"the log has {pattern}")


@pytest.mark.parametrize(
    ("prefix", "words", "cause"),
    [
        ("peer-", {"server": "purpose=server"}, "a certificate whose .* lacks clientAuth"),
        ("peer-", {"mid": "purpose=server"}, "an authority whose .* lacks clientAuth"),
        *((prefix, {"server": "purpose=client"}, "lacks serverAuth") for prefix in PREFIXES),
    ],
)
def test_a_certificate_for_another_purpose(
    program: list[str], files: TlsFiles, prefix: str, words: dict[str, str], cause: str
) -> None:
    settings, cause = files.settings(prefix), f"--{prefix}tls-cert: .*{cause}"
    with Server(program, **settings) as server:
        assert "extended key usage" not in server.log
        working = files.made["server"].der
        files.write(**words)
        reload_until(server, f"reload_failed.*{cause}")
        assert presented(server.address_of(LISTEN[prefix])) == working
    checked = check(program, settings)
    assert checked.returncode == 0
    assert re.search(f"warning.*{cause}", checked.stderr)
    with Server(program, **settings) as server:
        eventually(lambda: re.search(f"warning.*{cause}", server.log), "the start warns")
        # The certificate in use is no better, and would expire if it were kept.
        files.write(**words)
        server.reload()
        assert presented(server.address_of(LISTEN[prefix])) == files.made["server"].der


@pytest.mark.parametrize("prefix", ["", "admin-"])
def test_only_a_peer_needs_both_purposes(program: list[str], files: TlsFiles, prefix: str) -> None:
    with Server(program, **files.settings(prefix)) as server:
        files.write(server="purpose=server")
        server.reload()
        assert "extended key usage" not in server.log


@pytest.mark.parametrize("prefix", PREFIXES)
def test_a_probe_that_sends_nothing_is_not_logged(
    program: list[str], files: TlsFiles, prefix: str
) -> None:
    with Server(program, **files.settings(prefix)) as server:
        address = server.address_of(LISTEN[prefix])
        for port in (address, server.address_of("http-listen")):
            socket.create_connection(port, WAIT_S).close()
            with socket.create_connection(port, WAIT_S) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            with socket.create_connection(port, WAIT_S) as probe, suppress(ConnectionError):
                probe.shutdown(socket.SHUT_WR)
                while probe.recv(100):
                    pass
        if prefix == "peer-":
            with socket.create_connection(address, WAIT_S) as silent, suppress(ConnectionError):
                assert not silent.recv(1)
        assert server.terminate() == 0
        assert not re.findall("(?im)^.*(?:tls_failed|peer_refused|handshake).*$", server.log)


@pytest.mark.parametrize(("prefix", "event"), [("", "tls_failed"), ("peer-", "peer_refused")])
def test_a_handshake_that_ends_after_one_byte_is_logged(
    program: list[str], files: TlsFiles, prefix: str, event: str
) -> None:
    with Server(program, **files.settings(prefix)) as server:
        with socket.create_connection(server.address_of(LISTEN[prefix]), WAIT_S) as client:
            client.sendall(b"\x16")
        eventually(lambda: event in server.log, "the failure is logged")


@sampled_in_python("The sample has each port and each kind of key.")
@pytest.mark.parametrize("prefix", PREFIXES)
@pytest.mark.parametrize("authority", ["key=p256", "key=p521", "key=rsa2048"])
def test_a_chain_in_the_wrong_order(
    program: list[str], files: TlsFiles, prefix: str, authority: str
) -> None:
    files.write("{ca}{mid}{server}", ca=authority)
    done = check(program, files.settings(prefix))
    assert done.returncode == 2
    assert re.search(f"--{prefix}tls-cert: .* wrong order.* number 3 of 3", done.stderr)


BINARY = {
    "cert-der": ("cert", "a certificate in DER format", "x509 -in a.pem -outform DER"),
    "cert-pfx": ("cert", "a PKCS #12 (PFX) file", "pkcs12 -export -in a.pem -inkey a.key"),
    "cert-p7b": ("cert", "a PKCS #7 file", "crl2pkcs7 -nocrl -certfile a.pem -outform DER"),
    "key-der": ("key", "a private key in DER format", "pkey -in a.key -outform DER"),
    "key-pkcs8": ("key", "a private key in DER format", "pkcs8 -topk8 -in a.key -outform DER"),
    "key-pfx": ("key", "a PKCS #12 (PFX) file", "pkcs12 -export -in a.pem -inkey a.key"),
    "ca-der": ("ca", "a certificate in DER format", "x509 -in b.pem -outform DER"),
    "ca-pfx": ("ca", "a PKCS #12 (PFX) file", "pkcs12 -export -nokeys -in b.pem"),
}


def openssl(folder: Path, words: str, password: str) -> None:
    if shutil.which("openssl") is None:
        pytest.skip("openssl is not installed")
    has_password = words.startswith(("pkcs8", "pkcs12", "pkey -inform"))
    options = [password, "pass:password"] if has_password else []
    subprocess.run(["openssl", *shlex.split(words), *options], cwd=folder, check=True)


def make_binary(files: TlsFiles, form: str) -> tuple[str, Path]:
    """Replace one of the files. Return how its flag ends, and its path."""
    part, _, words = BINARY[form]
    openssl(files.folder, f"{words} -out binary", "-passout")
    return part, (files.folder / "binary").replace(getattr(files, part))


def follow_advice(message: str, path: Path) -> None:
    (words,) = re.findall(r"convert it with: openssl (.*)", message)
    openssl(path.parent, words.replace("FILE", path.name), "-passin")
    (path.parent / "NEW.pem").replace(path)


@sampled_in_python("Its admin command names each form with the same code.")
@pytest.mark.parametrize("form", BINARY)
def test_a_binary_file_is_named_and_can_be_converted(
    program: list[str], files: TlsFiles, form: str
) -> None:
    part, path = make_binary(files, form)
    for prefix in PREFIXES:
        done = check(program, files.settings(prefix))
        assert done.returncode == 2
        assert re.search(f"--{prefix}tls-(client-)?{part}: .{path}. is ", done.stderr)
        assert BINARY[form][1] in done.stderr
    follow_advice(done.stderr, path)
    assert check(program, files.settings("")).returncode == 0


def test_a_file_with_another_kind_of_block(program: list[str], files: TlsFiles) -> None:
    files.key.write_text(files.cert.read_text())
    assert "no private key, only a CERTIFICATE" in check(program, files.settings("")).stderr
    files.write("{server:key}")
    assert "no certificate, only a PRIVATE KEY" in check(program, files.settings("")).stderr


def test_a_reload_names_the_same_causes(program: list[str], files: TlsFiles) -> None:
    with Server(program, **files.settings("")) as server:
        files.write("{mid}{server}")
        reload_until(server, "reload_failed.*wrong order")
        files.write()
        make_binary(files, "cert-pfx")
        reload_until(server, "reload_failed.*PFX")


@pytest.fixture
def admin_words(program: list[str], files: TlsFiles, tmp_path: Path) -> Iterator[list[str]]:
    """The words with which `ticketing-admin` presents `files` to a server that has a copy."""
    settings = files.settings("admin-")
    for name in ("admin-tls-cert", "admin-tls-key", "admin-tls-client-ca"):
        settings[name] = str(shutil.copy(settings[name], tmp_path))
    with Server(program, **settings) as server:
        yield [
            f"--address={server.values('admin-listen')[0]}",
            "--tls-name=localhost",
            f"--tls-ca={settings['admin-tls-client-ca']}",
            f"--tls-cert={files.cert}",
            f"--tls-key={files.key}",
            "status",
        ]


def test_the_admin_command_explains_its_own_certificate(
    tool: Tool, admin_words: list[str], files: TlsFiles, capsys: pytest.CaptureFixture[str]
) -> None:
    assert tool.run(admin_words) == 0
    files.cert.write_text("{mid}{server}".format_map(files.made))
    assert tool.run(admin_words) == 3
    assert re.search("--tls-cert: .* wrong order", capsys.readouterr().err)
    files.write(server="purpose=server")
    assert tool.run(admin_words) == 3
    assert re.search("--tls-cert: .* lacks clientAuth", capsys.readouterr().err)
    files.write("{mid}")
    assert tool.run(admin_words) == 3
    assert re.search("--tls-key: .* does not belong to", capsys.readouterr().err)


@pytest.mark.parametrize("form", BINARY)
def test_the_admin_command_names_a_binary_file(
    tool: Tool, files: TlsFiles, form: str, capsys: pytest.CaptureFixture[str]
) -> None:
    part, path = make_binary(files, form)
    words = [f"--tls-ca={files.ca}", f"--tls-cert={files.cert}", f"--tls-key={files.key}"]
    assert tool.run([f"--address=127.0.0.1:{free_ports(1)[0]}", *words, "status"]) == 2
    assert f"--tls-{part}: '{path}' is {BINARY[form][1]}" in capsys.readouterr().err
