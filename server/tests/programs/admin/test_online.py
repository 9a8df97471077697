"""Tests the output and errors of the admin command's online commands."""

import json
import os
import re
import subprocess
import textwrap
import threading
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S
from ticketing_server.admin.cli.errors import DISK, DONE, NO_ANSWER, REFUSED, USAGE
from ticketing_server.admin.cli.target import SECRET_FILE_ENV
from ticketing_server.settings.load import ADMIN_ADDRESS_ENV, ADMIN_SECRET_ENV
from ticketing_server.testing import Certificates, make_certificates
from ticketing_spec import load_spec
from ticketing_spec.codec import fingerprint

from tests.programs.admin.connection_checks import check_tls_options, check_wrong_addresses
from tests.programs.admin_tool import PYTHON_TOOL, Tool, at
from tests.programs.servers import Server

SECRET = "a-secret-of-administration"
STATE = (
    r"(memory: alone, term 0, index 0|durable: alone, term \d+, index \d+), cluster time \d+ms\n"
)


@pytest.mark.parametrize("mode", ["memory"], indirect=True)
def test_status_as_table_and_json(tool: Tool, server: Server) -> None:
    text = tool.output("status", *at(server))
    assert re.fullmatch(
        STATE
        + r"version        \S+ \((python|native|ticketingd)\)\n"
        + r"up             \S+\n"
        + r"draining       no\n"
        + r"tickets        0 of 0 keys\n"
        + r"stuck tickets  0\n"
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
    status = json.loads(tool.output("--json", *at(server), "status"))
    assert status["state"]["mode"] == "memory"
    assert status["tickets"] == 0


def test_lists_page_filter_and_line_up(tool: Tool, server: Server) -> None:
    with ticketing.sync.connect(server.url, name="holder") as client:
        held = [client.acquire(key) for key in ("first one", "second")]
        tokens = [ticket.token for ticket in held]
        text = tool.output("tickets", *at(server))
        state, head, *rows = text.splitlines()
        assert re.fullmatch(STATE, state + "\n")
        column = head.index("KEYS")
        assert [row[column:] for row in rows] == ["first one", "second"]
        assert [int(row.split()[0]) for row in rows] == tokens
        assert {row[head.index("NAME") :].split(";")[0] for row in rows} == {"holder"}

        first = tool.output("tickets", "--limit", "1", *at(server))
        assert first.endswith(f"\nthere are more; add --after {tokens[0]} or --all\n")
        rest = tool.output("tickets", "--after", str(tokens[0]), *at(server))
        assert len(rest.splitlines()) == 3
        everything = json.loads(
            tool.output("tickets", "--all", "--limit", "1", "--json", *at(server))
        )
        assert [int(t["token"]) for t in everything["tickets"]] == tokens
        assert everything["next_after"] is None
        found = json.loads(tool.output("tickets", "--key", r"first\x20one", "--json", *at(server)))
        assert [t["keys"] for t in found["tickets"]] == [[r"first\x20one"]]
        none = tool.output("waiters", *at(server)).splitlines()
        assert none[1:] == ["JOINED  STATE  WAITED  LEFT  NAME  PEER  CLIENT  KEYS"]


@pytest.mark.parametrize("words", ["tickets --key", "waiters --key", "release-prefix"])
def test_finding_nothing_mentions_the_key_prefix(tool: Tool, server: Server, words: str) -> None:
    with ticketing.sync.connect(server.url, key_prefix="shop/") as client, client.acquire("k"):
        assert "has a key prefix" in tool.output(*words.split(), "k", *at(server))
        for more in ([], ["--stuck"]):
            assert "key prefix" not in tool.output("tickets", "--key", "shop/k", *more, *at(server))


def test_a_limit_over_a_page_is_fetched_page_by_page(
    tool: Tool, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ticketing_server.admin.cli.listing.PAGE_MAX", 2)
    with ticketing.sync.connect(server.url) as client:
        held = [client.acquire(f"k{n}") for n in range(5)]
        tokens = [ticket.token for ticket in held]
        for words, expected in (
            (("--limit", "3"), tokens[:3]),
            (("--all",), tokens),
            (("--limit", "5"), tokens),
        ):
            text = tool.output("tickets", "--json", *words, *at(server))
            assert [int(t["token"]) for t in json.loads(text)["tickets"]] == expected


def test_force_release_names_the_holder(tool: Tool, server: Server) -> None:
    with ticketing.sync.connect(server.url, name="holder") as client:
        ticket = client.acquire("a b", lease=60)
        lost = threading.Event()
        waiting = threading.Thread(target=lambda: (ticket.wait_lost(), lost.set()), daemon=True)
        waiting.start()
        text = tool.output("force-release", "a b", str(ticket.token), *at(server))
        assert re.fullmatch(
            STATE + r"released:\nTOKEN .*KEYS\n" + rf"{ticket.token} .*holder\S* .*a b\n", text
        )
        assert lost.wait(WAIT_S)
        again = tool.refusal(REFUSED, "force-release", "a b", str(ticket.token), *at(server))
        assert again == (
            "nobody holds the key a b, or it lacks the client's key prefix; see: "
            f"{tool.in_hints()} {' '.join(at(server))} tickets --key 'a b'"
        )
        other = client.acquire("c d")
        text = tool.output("force-release", r"c\x20d", str(other.token), "--json", *at(server))
        assert json.loads(text)["released"]["keys"] == [r"c\x20d"]


def test_an_unsupported_command_is_refused_in_one_line(tool: Tool, server: Server) -> None:
    assert tool.refusal(REFUSED, "transfer", *at(server)) == (
        "this server doesn't belong to a cluster"
    )
    assert tool.refusal(REFUSED, "transfer", "--to", "2", *at(server)).startswith(
        "this server doesn't"
    )


@pytest.mark.parametrize("mode", ["memory"], indirect=True)
def test_a_snapshot_that_fails_leaves_no_file(tool: Tool, server: Server, tmp_path: Path) -> None:
    assert tool.refusal(REFUSED, "snapshot", str(tmp_path / "backup"), *at(server)) == (
        "there are no backups in memory mode; start the server with --data-dir"
    )
    assert list(tmp_path.iterdir()) == []
    there = tmp_path / "there"
    there.write_text("precious")
    assert tool.refusal(DISK, "snapshot", str(there), *at(server)) == (
        f"{str(there)!a} can't be written (it already exists); choose another file"
    )
    assert there.read_text() == "precious"
    missing = tmp_path / "missing" / "file"
    assert tool.refusal(DISK, "snapshot", str(missing), *at(server)).startswith(
        f"{str(missing)!a} can't be written (No such file or directory)"
    )


def test_drain_ends_the_server(tool: Tool, server: Server) -> None:
    text = tool.output("drain", *at(server))
    assert re.fullmatch(STATE + "the server is shutting down, which takes at most 10 s\n", text)
    assert server.wait() == 0
    assert tool.refusal(NO_ANSWER, "status", *at(server)).startswith(
        f"can't connect to {at(server)[1]} (Connection refused); start the server with"
        f" --admin-listen {at(server)[1]}, or set --address"
    )


def test_a_missing_server_and_a_wrong_port_are_explained(tool: Tool, server: Server) -> None:
    check_wrong_addresses(tool, server)


def test_secrets_from_file_and_environment(
    program: list[str], tool: Tool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "secrets"
    path.write_text(f"ops {SECRET}\n")
    with Server(program, admin_listen="127.0.0.1:0", admin_secret_file=str(path)) as server:
        monkeypatch.setenv(ADMIN_ADDRESS_ENV, at(server)[1])
        assert tool.refusal(REFUSED, "status") == (
            "this server requires a secret for administration; try: --secret-file FILE,"
            " TICKETING_ADMIN_SECRET_FILE or TICKETING_ADMIN_SECRET"
        )
        tool.output("status", "--secret-file", str(path))
        monkeypatch.setenv(SECRET_FILE_ENV, str(path))
        tool.output("status")
        monkeypatch.setenv(ADMIN_SECRET_ENV, "another-secret-of-it")
        assert tool.refusal(REFUSED, "status") == (
            "wrong secret; compare it with the server's --admin-secret-file. The secret came from"
            " TICKETING_ADMIN_SECRET, which overrides TICKETING_ADMIN_SECRET_FILE"
        )
        monkeypatch.delenv(SECRET_FILE_ENV)
        monkeypatch.setenv(ADMIN_SECRET_ENV, f'"{SECRET}"')
        assert tool.refusal(REFUSED, "status").endswith(
            "came from TICKETING_ADMIN_SECRET, whose quotes count as part of the secret"
        )
        stale = tmp_path / "stale"
        stale.write_text("another-secret-of-it")
        message = tool.refusal(REFUSED, "status", "--secret-file", str(stale))
        assert message.endswith(f"came from the file {str(stale)!a} (--secret-file)")


def test_tls_connects_with_the_right_certificates_and_explains_wrong_ones(
    program: list[str], tool: Tool, certificates: Certificates, tmp_path: Path
) -> None:
    check_tls_options(program, tool, certificates, tmp_path)


@pytest.mark.parametrize("indent", ["", "  "])
def test_both_ends_use_every_certificate_of_an_untidy_file(
    program: list[str],
    tool: Tool,
    certificates: Certificates,
    tmp_path: Path,
    indent: str,
) -> None:
    def marked(*parts: Path) -> str:
        path = tmp_path / f"marked-{parts[-1].name}"
        texts = [textwrap.indent(part.read_text(), indent) for part in parts]
        path.write_text("".join(f"\ufeff{text}" for text in texts), "utf-8")
        return str(path)

    c = certificates
    authorities = marked(make_certificates(tmp_path).ca, c.ca)
    settings = {
        "admin_listen": "127.0.0.1:0",
        "admin_tls_cert": marked(c.server_cert),
        "admin_tls_key": marked(c.server_key),
        "admin_tls_client_ca": authorities,
    }
    with Server(program, **settings) as server:
        own = ("--tls-cert", marked(c.client_cert), "--tls-key", marked(c.client_key))
        command = ("status", *at(server), "--tls-ca", authorities, *own)
        tool.output(*command)
        Path(authorities).write_text(c.ca.read_text()[1:])
        assert "has no BEGIN line" in tool.refusal(USAGE, *command)


@pytest.mark.parametrize("mode", ["memory"], indirect=True)
def test_output_that_nobody_reads_is_no_error(tool: Tool, server: Server) -> None:
    with subprocess.Popen(
        [*tool.command(), "status", *at(server)], stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        process.stdout.close()
        assert process.stderr.read() == b""
        assert process.wait(WAIT_S) == DONE


def test_keys_and_reasons_are_shown_as_text(tool: Tool, server: Server) -> None:
    with ticketing.sync.connect(server.url) as client:
        ticket = client.acquire("注文/42")
        token = str(ticket.token)
        assert tool.output("tickets", *at(server)).endswith("  注文/42\n")
        assert r"\\xe6\\xb3\\xa8" in tool.output("tickets", "--json", *at(server))
        if tool is PYTHON_TOOL:  # ticketingd always writes UTF-8.
            env = {**os.environ, "PYTHONIOENCODING": "ascii"}
            narrow = subprocess.check_output([*tool.command(), "tickets", *at(server)], env=env)
            assert narrow.endswith(rb"  \xe6\xb3\xa8\xe6\x96\x87/42" + b"\n")
        said = tool.refusal(
            REFUSED, "force-release", "注文/42", token, "--reason", "x" * 201, *at(server)
        )
        assert "at most 200 characters" in said
        tool.output("force-release", "注文/42", token, "--reason", "hängt seit\n9 Uhr", *at(server))
    logged = rf' key=注文/42 token={token} reason="hängt seit\x0a9 Uhr"'
    server.logs(re.escape(logged))
    tool.output("drain", "--reason", "Umzug", *at(server))
    server.logs(" reason=Umzug$")
