"""Tests the output and errors of `ticketing-admin` against real servers."""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import sys
import textwrap
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_server.admin.cli.command import main
from ticketing_server.admin.cli.errors import DISK, DONE, NO_ANSWER, REFUSED, USAGE
from ticketing_server.admin.cli.target import SECRET_FILE_ENV
from ticketing_server.settings import hints
from ticketing_server.settings.load import ADMIN_ADDRESS_ENV, ADMIN_SECRET_ENV
from ticketing_server.testing import Certificates, ServerThread, make_certificates
from ticketing_spec import load_spec
from ticketing_spec.codec import fingerprint

from tests.patience import WAIT_S

SECRET = "a-secret-of-administration"
STATE = r"memory: alone, term 0, index 0, cluster time \d+ms\n"
Capture = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def _no_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (ADMIN_ADDRESS_ENV, ADMIN_SECRET_ENV, SECRET_FILE_ENV):
        monkeypatch.delenv(name, raising=False)


@pytest.fixture
def server() -> Iterator[ServerThread]:
    with ServerThread(admin_listen="127.0.0.1:0", engine="python") as running:
        yield running


def address(server: ServerThread) -> str:
    return server.values("admin-listen")[0]


def output(capsys: Capture, *words: str) -> str:
    """Run a command, assert that it succeeds, and return its output."""
    code = main(words)
    captured = capsys.readouterr()
    assert (code, captured.err) == (DONE, "")
    return captured.out


def refusal(capsys: Capture, code: int, *words: str) -> str:
    """Run a command, assert that it fails, and return its one-line error message."""
    assert main(words) == code
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err.count("\n") == 1, captured.err
    assert captured.err.startswith("ticketing-admin: ")
    return captured.err.removeprefix("ticketing-admin: ").rstrip("\n")


def test_status_as_table_and_json(server: ServerThread, capsys: Capture) -> None:
    text = output(capsys, "status", "--address", address(server))
    assert re.fullmatch(
        STATE
        + r"version        \S+ \(python\)\n"
        + r"up             \S+\n"
        + r"draining       no\n"
        + r"tickets        0 of 0 keys\n"
        + r"waiters        0 attached, 0 held back, 0 detached\n"
        + r"longest queue  0\n"
        + r"oldest waiter  0ms\n"
        + r"connections    0\n"
        + r"grants         0\n"
        + r"loop lag       \S+ms\n"
        + r"table version  2\n"
        + f"fingerprint    {fingerprint(load_spec('version3'), None).hex()}\n",
        text,
    )
    status = json.loads(output(capsys, "--json", "--address", address(server), "status"))
    assert status["state"]["mode"] == "memory"
    assert status["tickets"] == 0


def test_lists_page_filter_and_line_up(server: ServerThread, capsys: Capture) -> None:
    at = ("--address", address(server))
    with ticketing.sync.connect(server.url, name="holder") as client:
        held = [client.acquire(key) for key in ("first one", "second")]
        tokens = [ticket.token for ticket in held]
        text = output(capsys, "tickets", *at)
        state, head, *rows = text.splitlines()
        assert re.fullmatch(STATE, state + "\n")
        column = head.index("KEYS")
        assert [row[column:] for row in rows] == ["first one", "second"]
        assert [int(row.split()[0]) for row in rows] == tokens
        assert {row[head.index("NAME") :].split(";")[0] for row in rows} == {"holder"}

        first = output(capsys, "tickets", "--limit", "1", *at)
        assert first.endswith(f"\nthere are more; add --after {tokens[0]} or --all\n")
        rest = output(capsys, "tickets", "--after", str(tokens[0]), *at)
        assert len(rest.splitlines()) == 3
        everything = json.loads(output(capsys, "tickets", "--all", "--limit", "1", "--json", *at))
        assert [int(t["token"]) for t in everything["tickets"]] == tokens
        assert everything["next_after"] is None
        found = json.loads(output(capsys, "tickets", "--key", r"first\x20one", "--json", *at))
        assert [t["keys"] for t in found["tickets"]] == [[r"first\x20one"]]
        none = output(capsys, "waiters", *at).splitlines()
        assert none[1:] == ["JOINED  STATE  WAITED  LEFT  NAME  PEER  CLIENT  KEYS"]


def test_a_limit_over_a_page_is_fetched_page_by_page(
    server: ServerThread, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ticketing_server.admin.cli.online.PAGE_MAX", 2)
    with ticketing.sync.connect(server.url) as client:
        held = [client.acquire(f"k{n}") for n in range(5)]
        tokens = [ticket.token for ticket in held]
        for words, expected in (
            (("--limit", "3"), tokens[:3]),
            (("--all",), tokens),
            (("--limit", "5"), tokens),
        ):
            text = output(capsys, "tickets", "--json", *words, "--address", address(server))
            assert [int(t["token"]) for t in json.loads(text)["tickets"]] == expected


def test_force_release_shows_whose_it_was(server: ServerThread, capsys: Capture) -> None:
    at = ("--address", address(server))
    with ticketing.sync.connect(server.url, name="holder") as client:
        ticket = client.acquire("a b", lease=60)
        lost = threading.Event()
        waiting = threading.Thread(target=lambda: (ticket.wait_lost(), lost.set()), daemon=True)
        waiting.start()
        text = output(capsys, "force-release", "a b", str(ticket.token), *at)
        assert re.fullmatch(
            STATE + r"released:\nTOKEN .*KEYS\n" + rf"{ticket.token} .*holder\S* .*a b\n", text
        )
        assert lost.wait(WAIT_S)
        again = refusal(capsys, REFUSED, "force-release", "a b", str(ticket.token), *at)
        assert again == (
            "nobody holds the key a b; see: "
            f"{hints.program('ticketing-admin')} {' '.join(at)} tickets --key 'a b'"
        )
        other = client.acquire("c d")
        text = output(capsys, "force-release", r"c\x20d", str(other.token), "--json", *at)
        assert json.loads(text)["released"]["keys"] == [r"c\x20d"]


def test_what_a_server_can_t_do_is_one_line(server: ServerThread, capsys: Capture) -> None:
    at = ("--address", address(server))
    assert refusal(capsys, REFUSED, "transfer", *at) == ("this server doesn't belong to a cluster")
    assert refusal(capsys, REFUSED, "transfer", "--to", "2", *at).startswith("this server doesn't")


def test_a_snapshot_that_fails_leaves_no_file(
    server: ServerThread, capsys: Capture, tmp_path: Path
) -> None:
    at = ("--address", address(server))
    assert refusal(capsys, REFUSED, "snapshot", str(tmp_path / "backup"), *at) == (
        "there are no backups in memory mode; start the server with --data-dir"
    )
    assert list(tmp_path.iterdir()) == []
    there = tmp_path / "there"
    there.write_text("precious")
    assert refusal(capsys, DISK, "snapshot", str(there), *at) == (
        f"{str(there)!a} can't be written (it already exists); choose another file"
    )
    assert there.read_text() == "precious"
    missing = tmp_path / "missing" / "file"
    assert refusal(capsys, DISK, "snapshot", str(missing), *at).startswith(
        f"{str(missing)!a} can't be written (No such file or directory)"
    )


def test_drain_ends_the_server(server: ServerThread, capsys: Capture) -> None:
    text = output(capsys, "drain", "--address", address(server))
    assert re.fullmatch(STATE + "the server is shutting down, which takes at most 10 s\n", text)
    server.stop()
    assert refusal(capsys, NO_ANSWER, "status", "--address", address(server)).startswith(
        f"can't connect to {address(server)} (Connection refused); start the server with"
        f" --admin-listen {address(server)}, or set --address"
    )


def test_nobody_there_and_somebody_else(server: ServerThread, capsys: Capture) -> None:
    assert refusal(capsys, NO_ANSWER, "status", "--address", "unix:/nowhere") == (
        "can't connect to unix:/nowhere (No such file or directory); start the server with"
        " --admin-listen unix:/nowhere, or set --address"
    )
    clients = ":".join(map(str, server.address))
    assert refusal(capsys, NO_ANSWER, "status", "--address", clients).startswith(
        f"{clients} doesn't answer as expected: check that this is the server's --admin-listen,"
        " and add --tls-ca FILE if it uses TLS; gRPC says: "
    )


def test_a_server_that_dies_during_a_call(capsys: Capture) -> None:
    def die_after_the_request(listener: socket.socket) -> None:
        with listener:
            listener.accept()[0].close()  # The first connection tries the Connect protocol.
            connection, _ = listener.accept()
        with connection:
            connection.sendall(b"\0\0\0\4\0\0\0\0\0")  # An empty HTTP/2 SETTINGS frame.
            received = b""
            while b"/Drain" not in received and (data := connection.recv(4096)):
                received += data

    listener = socket.create_server(("127.0.0.1", 0))
    where = f"127.0.0.1:{listener.getsockname()[1]}"
    dying = threading.Thread(target=die_after_the_request, args=(listener,), daemon=True)
    dying.start()
    assert refusal(capsys, NO_ANSWER, "drain", "--address", where) == (
        f"{where} went away before it finished answering, so the command may or may not have"
        " taken effect; check the server's log"
    )
    dying.join()


def test_secrets_from_file_and_environment(
    capsys: Capture, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "secrets"
    path.write_text(f"ops {SECRET}\n")
    with ServerThread(admin_listen="127.0.0.1:0", admin_secret_file=str(path)) as server:
        monkeypatch.setenv(ADMIN_ADDRESS_ENV, address(server))
        assert refusal(capsys, REFUSED, "status") == (
            "this server requires a secret for administration; try: --secret-file FILE,"
            " TICKETING_ADMIN_SECRET_FILE or TICKETING_ADMIN_SECRET"
        )
        output(capsys, "status", "--secret-file", str(path))
        monkeypatch.setenv(SECRET_FILE_ENV, str(path))
        output(capsys, "status")
        monkeypatch.setenv(ADMIN_SECRET_ENV, "another-secret-of-it")
        assert refusal(capsys, REFUSED, "status") == (
            "wrong secret; compare it with the server's --admin-secret-file. The secret came from"
            " TICKETING_ADMIN_SECRET, which overrides TICKETING_ADMIN_SECRET_FILE"
        )
        monkeypatch.delenv(SECRET_FILE_ENV)
        monkeypatch.setenv(ADMIN_SECRET_ENV, f'"{SECRET}"')
        assert refusal(capsys, REFUSED, "status").endswith(
            "came from TICKETING_ADMIN_SECRET, whose quotes count as part of the secret"
        )
        stale = tmp_path / "stale"
        stale.write_text("another-secret-of-it")
        message = refusal(capsys, REFUSED, "status", "--secret-file", str(stale))
        assert message.endswith(f"came from the file {str(stale)!a} (--secret-file)")


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return make_certificates(tmp_path_factory.mktemp("certificates"))


def test_tls_with_and_without_a_certificate_of_its_own(
    certificates: Certificates, capsys: Capture, tmp_path: Path
) -> None:
    c = certificates
    settings = {
        "admin_listen": "127.0.0.1:0",
        "admin_tls_cert": str(c.server_cert),
        "admin_tls_key": str(c.server_key),
        "admin_tls_client_ca": str(c.ca),
    }
    with ServerThread(**settings) as server:
        at = ("status", "--address", address(server))
        own = ("--tls-cert", str(c.client_cert), "--tls-key", str(c.client_key))
        output(capsys, *at, "--tls-ca", str(c.ca), *own)
        output(capsys, *at, "--tls-ca", str(c.ca), *own, "--tls-name", "localhost")
        no_tls = f"no TLS connection to {address(server)}: check that --tls-ca signed"
        assert refusal(capsys, NO_ANSWER, *at, "--tls-ca", str(c.ca)).startswith(no_tls)
        assert refusal(capsys, NO_ANSWER, *at, "--tls", *own).startswith(no_tls)
        wrong_name = ("--tls-ca", str(c.ca), *own, "--tls-name", "elsewhere")
        assert refusal(capsys, NO_ANSWER, *at, *wrong_name).startswith(no_tls)
        assert refusal(capsys, NO_ANSWER, *at).startswith(f"{address(server)} doesn't answer as")
        nothing = tmp_path / "nothing.pem"
        assert refusal(capsys, USAGE, *at, "--tls-ca", str(nothing)) == (
            f"--tls-ca: {str(nothing)!a} can't be read: No such file or directory"
        )
        nothing.write_text("nothing")
        assert refusal(capsys, USAGE, *at, "--tls-ca", str(nothing)) == (
            f"--tls-ca: {str(nothing)!a} contains no certificate"
        )


@pytest.mark.parametrize(("indent", "encoding"), [("", "utf-8"), ("  ", "utf-8"), ("", "utf-16")])
def test_both_ends_use_every_certificate_of_an_untidy_file(
    certificates: Certificates, capsys: Capture, tmp_path: Path, indent: str, encoding: str
) -> None:
    def marked(*parts: Path) -> str:
        path = tmp_path / f"marked-{parts[-1].name}"
        texts = [textwrap.indent(part.read_text(), indent) for part in parts]
        path.write_text("".join(f"\ufeff{text}" for text in texts), encoding)
        return str(path)

    c = certificates
    authorities = marked(make_certificates(tmp_path).ca, c.ca)
    settings = {
        "admin_listen": "127.0.0.1:0",
        "admin_tls_cert": marked(c.server_cert),
        "admin_tls_key": marked(c.server_key),
        "admin_tls_client_ca": authorities,
    }
    with ServerThread(**settings) as server:
        own = ("--tls-cert", marked(c.client_cert), "--tls-key", marked(c.client_key))
        command = ("status", "--address", address(server), "--tls-ca", authorities, *own)
        output(capsys, *command)
        Path(authorities).write_text(c.ca.read_text()[1:])
        assert "has no BEGIN line" in refusal(capsys, USAGE, *command)


def test_wrong_words_are_one_line(capsys: Capture) -> None:
    assert refusal(capsys, USAGE).startswith("the following arguments are required: COMMAND; try:")
    assert "invalid choice: 'statu'" in refusal(capsys, USAGE, "statu")
    assert refusal(capsys, USAGE, "force-release", "k", "-5").endswith(
        "; try: ticketing-admin force-release --help"
    )
    assert refusal(capsys, USAGE, "status", "--timeout", "soon") == (
        "argument --timeout: must be a duration with its unit (ms, s, m, h, d) (got 'soon'); try:"
        " ticketing-admin status --help"
    )
    assert "(got 'here': " in refusal(capsys, USAGE, "status", "--address", "here")


def test_a_server_that_does_not_answer_is_given_up(capsys: Capture) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        where = f"127.0.0.1:{silent.getsockname()[1]}"
        text = refusal(capsys, NO_ANSWER, "status", "--address", where, "--timeout", "200ms")
        assert text == (
            f"{where} did not answer within 0.2 s; the server may be suspended or busy; try:"
            " --timeout 60s"
        )


def test_a_bug_is_a_line_too(capsys: Capture, monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(options: object) -> str:
        raise ZeroDivisionError("oh")

    monkeypatch.setattr("ticketing_server.admin.cli.online.status", broken)
    assert re.fullmatch(
        r"this is a bug, please report it: ZeroDivisionError: oh \(test_admin_cli.py:\d+,"
        r" version \S+\)",
        refusal(capsys, 1, "status"),
    )


def test_the_server_and_the_command_start_without_grpc() -> None:
    program = (
        "import sys, ticketing_server.cli, ticketing_server.serve, ticketing_server.testing;"
        "import ticketing_server.admin.cli.command;"
        "print([m for m in ('grpc', 'google.protobuf') if m in sys.modules])"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=WAIT_S
    )
    assert done.stdout.strip() == "[]"


def test_without_grpc_the_command_says_what_to_install() -> None:
    program = (
        "import sys; sys.modules['grpc'] = None;"
        "from ticketing_server.admin.cli.command import main; sys.exit(main(['status']))"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=WAIT_S
    )
    assert (done.returncode, done.stderr) == (
        USAGE,
        "ticketing-admin: the gRPC packages are not installed;"
        f" try: {hints.install_extra('admin')}\n",
    )


def test_output_that_nobody_reads_is_no_error(server: ServerThread) -> None:
    command = [sys.executable, "-m", "ticketing_server.admin", "status", "--address"]
    with subprocess.Popen(
        [*command, address(server)], stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        process.stdout.close()
        assert process.stderr.read() == b""
        assert process.wait(WAIT_S) == DONE


def test_keys_and_reasons_are_shown_as_text(server: ServerThread, capsys: Capture) -> None:
    at = ("--address", address(server))
    with ticketing.sync.connect(server.url) as client:
        ticket = client.acquire("注文/42")
        token = str(ticket.token)
        assert output(capsys, "tickets", *at).endswith("  注文/42\n")
        assert r"\\xe6\\xb3\\xa8" in output(capsys, "tickets", "--json", *at)
        command = [sys.executable, "-m", "ticketing_server.admin", "tickets", *at]
        narrow = subprocess.check_output(command, env={**os.environ, "PYTHONIOENCODING": "ascii"})
        assert narrow.endswith(rb"  \xe6\xb3\xa8\xe6\x96\x87/42" + b"\n")
        said = refusal(
            capsys, REFUSED, "force-release", "注文/42", token, "--reason", "x" * 201, *at
        )
        assert "at most 200 characters" in said
        output(capsys, "force-release", "注文/42", token, "--reason", "hängt seit\n9 Uhr", *at)
    logged = rf' key=注文/42 token={token} reason="hängt seit\x0a9 Uhr"'
    assert logged in "".join(server.log_lines)
    output(capsys, "drain", "--reason", "Umzug", *at)
    assert " reason=Umzug\n" in "".join(server.log_lines)
