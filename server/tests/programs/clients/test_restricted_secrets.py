"""Tests `--access-file` on running servers: what a restricted secret opens, and reloading."""

import re
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import constants_v3_gen as v3
from ticketing_server.protocol.session_v3 import FINGERPRINT_STANDALONE, client_mac
from ticketing_server.settings.load import SettingsError, gather
from ticketing_server.settings.table import Settings

from tests.plain_client import PlainClient
from tests.programs.secret_files import OPS, SECRETS, A, B, is_let_in, write_files
from tests.programs.servers import CONSOLE, PYTHON, Server, gauge
from tests.programs.settings.comparing import compares_settings, load

NEW = "the-secret-of-a-new-team"
RULES = "a a/\nb b/*\nops *\n"
CLUSTER = ",".join(f"127.0.0.1:{slot + 1}/127.0.0.1:{slot + 11}" for slot in range(3))


def loaded(folder: Path, **texts: str) -> Settings:
    flags = {"data_dir": "off"} | write_files(folder, **texts)
    if "cluster_secret_file" in flags:
        flags |= {"cluster": CLUSTER, "slot": "0", "data_dir": str(folder / "data")}
    return load(gather({name.replace("_", "-"): [text] for name, text in flags.items()}, {}))


@pytest.fixture
def server(mode: dict[str, str], program: list[str], tmp_path: Path) -> Iterator[Server]:
    flags = write_files(tmp_path, secret_file=SECRETS, access_file=RULES)
    if program == PYTHON:
        flags["listen_v3"] = "127.0.0.1:0"
    with Server(program, **flags, **mode) as running:
        yield running


def forbidden(frame: tuple[int, bytes]) -> str:
    op, body = frame
    assert (op, body[8]) == (c.REPLY_ERROR, c.ERROR_FORBIDDEN)
    return body[9:].decode()


def refusal(server: Server, secret: str, client_id: int = 9) -> str:
    """Return the text of the `forbidden` error with which a handshake ends."""
    with PlainClient(server.address, hello=False) as client:
        frame = client.say_hello(secret, "test", client_id, number=2)
        assert frame[1][:8] == bytes(8)
        assert client.read_frame() == (0, b"")
    return forbidden(frame)


def verdict_of_version_3(server: Server, secret: str) -> int:
    with socket.create_connection(server.v3_address, WAIT_S) as sock:
        greeting = sock.recv(v3.GREETING_BYTES, socket.MSG_WAITALL)
        sock.sendall(client_mac(secret.encode(), greeting, FINGERPRINT_STANDALONE))
        return sock.recv(1)[0]


def test_a_restricted_client_takes_over_only_from_its_own_prefix(server: Server) -> None:
    for client_id, secret in enumerate((B, OPS), start=1):
        with PlainClient(server.address, secret, client_id=client_id) as victim:
            assert "client id" in refusal(server, A, client_id)
            victim.ping()
    for client_id, secret in enumerate((A, OPS), start=3):
        with (
            PlainClient(server.address, A, client_id=client_id) as first,
            PlainClient(server.address, hello=False) as second,
        ):
            assert second.say_hello(secret, "test", client_id, number=2)[0] == c.REPLY_WELCOME
            assert first.read_frame()[1][8] == c.ERROR_TAKEN_OVER


def test_a_reload_ends_the_connections_whose_rule_changed(server: Server, tmp_path: Path) -> None:
    with (
        PlainClient(server.address, A, client_id=1) as moved,
        PlainClient(server.address, B, client_id=2) as dropped,
        PlainClient(server.address, OPS, client_id=3) as kept,
    ):
        moved.hold(b"a/1")
        write_files(tmp_path, access_file="a c/\nops *\ntypo b/\n")
        server.reload()
        for client in (moved, dropped):
            assert [client.read_frame(), client.read_frame()] == [(c.REPLY_LEADER, b""), (0, b"")]
        kept.ping()
    assert "no rule" in refusal(server, B)
    assert server.program != PYTHON or verdict_of_version_3(server, B) == v3.VERDICT_REJECTED
    with PlainClient(server.address, A, client_id=4) as again:
        again.hold(b"c/1")
    assert gauge(server, "tickets") == 2
    server.logs("error settings: the secret 'b' has no rule")
    server.logs("warning settings: line 3 of the access file has no effect")


@pytest.mark.parametrize("rules", ["a a/ b/\n", "", None])
def test_a_broken_access_file_keeps_the_old_rules(
    program: list[str], rules: str | None, tmp_path: Path
) -> None:
    with Server(program, **write_files(tmp_path, secret_file=SECRETS, access_file=RULES)) as server:
        write_files(tmp_path, secret_file=f"b {B}\n", access_file=rules or "")
        if rules is None:
            (tmp_path / "access_file").unlink()
        server.reload()
        server.logs(re.escape(f"reload_failed what=secrets: {tmp_path}/access_file"))
        with PlainClient(server.address, B) as client:
            client.acquire(b"a/1")
            assert forbidden(client.read_frame()).endswith(" b/")


def test_the_secret_from_the_environment_is_called_default(
    program: list[str], tmp_path: Path
) -> None:
    with Server(program, A, **write_files(tmp_path, access_file="default a/")) as server:
        write_files(tmp_path, access_file="default b/")
        server.reload()
        with PlainClient(server.address, A) as client:
            client.acquire(b"a/1")
            assert forbidden(client.read_frame()).endswith(" b/")


@compares_settings
@pytest.mark.parametrize(
    ("files", "text"),
    [
        ({"access_file": "a a/\nops *"}, "the secret 'b' has no rule"),
        ({"access_file": "a a/\nb b/ c/"}, "access_file': line 2: a secret has only one prefix"),
        ({"access_file": SECRETS}, "line 1: the prefix is a secret"),
        ({"secret_file": f"a {A}\nb {A}"}, "'a' and 'b' are the same secret"),
        ({"admin_secret_file": A}, "'a' is restricted, but would also open administration"),
        ({"http_token_file": B}, "'b' is restricted, but would also open /status"),
        ({"cluster_secret_file": SECRETS}, "'a' is restricted, but would also open the port"),
    ],
)
def test_files_that_would_open_too_much_are_refused_at_the_start(
    files: dict[str, str], text: str, tmp_path: Path
) -> None:
    """REQ-ACCESS-ELSEWHERE"""
    with pytest.raises(SettingsError, match=text) as caught:
        loaded(tmp_path, **{"secret_file": SECRETS, "access_file": RULES} | files)
    assert "the-secret" not in str(caught.value)


@compares_settings
def test_an_access_file_needs_secrets_and_may_name_more(tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match="but the server has none"):
        loaded(tmp_path, access_file=RULES)
    settings = loaded(tmp_path, secret_file=f"ops {OPS}", access_file=RULES, admin_secret_file=OPS)
    assert sum("has no effect, because no secret" in text for text in settings.warnings) == 2


@pytest.mark.parametrize("setting", ["http_token_file", "admin_secret_file"])
def test_no_reload_lets_a_restricted_secret_open_more(
    program: list[str], setting: str, tmp_path: Path
) -> None:
    """REQ-ACCESS-ELSEWHERE"""
    flags = write_files(tmp_path, secret_file=SECRETS, access_file=RULES, **{setting: OPS})
    with Server(program, **flags, **CONSOLE) as server:
        write_files(tmp_path, **{setting: A})
        server.reload()
        assert [is_let_in(server, setting, secret) for secret in (A, OPS)] == [False, True]
        write_files(tmp_path, access_file=RULES.replace("ops *", "ops o/"))
        server.reload()
        server.logs("'ops' is restricted, but would also open")


def test_a_refused_rule_does_not_keep_a_removed_admin_secret(
    program: list[str], tmp_path: Path
) -> None:
    admins = f"ops {OPS}\nleaked {NEW}\n"
    flags = write_files(tmp_path, secret_file=SECRETS, access_file=RULES, admin_secret_file=admins)
    with Server(program, **flags, **CONSOLE) as server:
        write_files(tmp_path, access_file=RULES.replace("ops *", "ops o/"), admin_secret_file=OPS)
        server.reload()
        assert [is_let_in(server, "admin", secret) for secret in (NEW, OPS)] == [False, True]
