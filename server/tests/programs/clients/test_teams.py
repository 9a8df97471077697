"""Tests how teams share a server: revocation, and who uses which limit, key or client id."""

import re
import signal
import struct
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.clients.teams import RULES, WAIT_MS, add_waiters, write_team_files
from tests.programs.marks import sampled_in_python
from tests.programs.secret_files import OPS, A, B
from tests.programs.servers import PYTHON, Server, running_cluster

pytestmark = sampled_in_python("Its tests take turns with the kinds of server.")

NEW = "the-secret-of-a-new-team"
KINDS = ("compiled table", "durable", "cluster")


class Teams:
    """A running server with an access file."""

    def __init__(self, server: Server, folder: Path, stack: ExitStack) -> None:
        self.server = server
        self._folder = folder
        self._stack = stack
        self._last_id = 100

    def connect(self, secret: str, client_id: int = 0) -> PlainClient:
        self._last_id += 1
        client = PlainClient(self.server.address, secret, client_id=client_id or self._last_id)
        return self._stack.enter_context(client)

    def refusal(self, secret: str, client_id: int = 99) -> int:
        """Return the code of the error that answers a hello."""
        with PlainClient(self.server.address, hello=False) as client:
            op, body = client.say_hello(secret, "test", client_id)
        assert op == c.REPLY_ERROR
        return body[8]

    def prefix(self, secret: str) -> str:
        """Return the prefix to which a secret is restricted."""
        with self.connect(secret) as client:
            client.acquire(b"elsewhere")
            op, body = client.read_frame()
        assert (op, body[8]) == (c.REPLY_ERROR, c.ERROR_FORBIDDEN)
        return body.split()[-1].decode()

    def reload(self, until: str, **texts: str) -> None:
        """Change files, and wait for a log line."""
        before = len(self.server.log)
        for name, text in texts.items():
            (self._folder / name).write_text(text)
        self.server.send_signal(signal.SIGHUP)
        eventually(lambda: until in self.server.log[before:], until)

    def gauge(self, name: str) -> dict[str, float]:
        found = re.findall(rf'\nticketing_{name}{{\w+="(.*)"}} (\S+)', self.server.get("/metrics"))
        return {label: float(value) for label, value in found}

    def failing_files(self) -> dict[str, float]:
        gauge = self.gauge("reload_failing")
        return {name: gauge[name] for name in ("secret-file", "access-file")}


type Start = Callable[..., Teams]


def overload(client: PlainClient, key: bytes) -> None:
    client.acquire(key, WAIT_MS)
    assert client.read_frame()[0] == c.REPLY_OVERLOADED


@pytest.fixture(params=["memory", *(pytest.param(k, marks=pytest.mark.slow) for k in KINDS)])
def start(
    request: pytest.FixtureRequest, program: list[str], stack: ExitStack, tmp_path: Path
) -> Start:
    def launch(**settings: str) -> Server:
        if request.param == "cluster":
            cluster = stack.enter_context(running_cluster(program, **settings))
            return cluster.nodes[cluster.leader(unanimous=True)]
        if request.param == "durable":
            settings["data_dir"] = str(tmp_path / "data")
        elif request.param == "compiled table":
            pytest.importorskip("ticketing_engine")
            if program != PYTHON:
                pytest.skip("ticketingd has only this table")
            settings["engine"] = "native"
        elif program == PYTHON:
            settings["engine"] = "python"
        return stack.enter_context(Server(program, **settings))

    return lambda **more: Teams(launch(**write_team_files(tmp_path) | more), tmp_path, stack)


def test_a_broken_access_file_does_not_keep_a_removed_secret(start: Start) -> None:
    teams = start()
    leaked, renamed = teams.connect(A), teams.connect(B)
    teams.reload("reload_failed", rules="a a/\nb *\nrenamed *\nnew *\nops * \n")
    teams.reload("reloaded_in_part what=secrets names=b", secrets=f"renamed {B}\nnew {NEW}\n")
    assert leaked.read_frame() == (0, b"")
    renamed.ping()
    assert teams.refusal(A) == teams.refusal(NEW) == c.ERROR_AUTH_FAILED
    assert teams.prefix(B) == "b/"
    eventually(lambda: teams.failing_files() == {"secret-file": 0, "access-file": 1})

    teams.reload("reloaded_in_part", secrets=f"a {A}\n")
    for secret in (A, B, ""):
        assert teams.refusal(secret) == c.ERROR_AUTH_FAILED
    eventually(lambda: teams.gauge("secret_connections") == {}, "no secret is left")

    teams.reload("info reloaded what=secrets", rules=RULES)
    assert teams.prefix(A) == "a/"
    eventually(lambda: teams.failing_files() == {"secret-file": 0, "access-file": 0})


def test_a_broken_secret_file_does_not_keep_a_removed_rule(start: Start) -> None:
    teams = start()
    teams.reload("reload_failed", secrets=f"b {B} \n")
    teams.reload("reloaded_in_part", rules="a *\nops ops/\n")
    assert (teams.prefix(A), teams.prefix(OPS)) == ("a/", "ops/")
    assert teams.refusal(B) == c.ERROR_FORBIDDEN
    eventually(lambda: teams.failing_files() == {"secret-file": 1, "access-file": 0})

    teams.reload("reloaded_in_part", rules="a other/\nops ops/\n")
    assert teams.refusal(A) == c.ERROR_FORBIDDEN
    teams.reload("it contains no rule", rules="")
    assert teams.prefix(OPS) == "ops/"
    eventually(lambda: teams.failing_files() == {"secret-file": 1, "access-file": 1})


def test_connections_are_counted_by_secret(start: Start) -> None:
    def shows(**counts: int) -> None:
        eventually(lambda: teams.gauge("secret_connections") == counts, str(counts))

    teams = start(max_connections="3")
    first, *_ = map(teams.connect, (B, B, A))
    shows(a=1, b=2, ops=0)
    assert teams.refusal(OPS) == c.ERROR_TOO_MANY_CONNECTIONS
    teams.server.logs("limit_reached resource=connections limit=3 top_secret=b top_count=2")
    teams.reload("names=renamed", secrets=f"renamed {B}\n", rules="b b/\nrenamed b/\n")
    shows(renamed=2)
    first.close()
    shows(renamed=1)


def test_a_limit_names_the_secret_that_uses_the_most(start: Start) -> None:
    teams = start(max_held_keys="5", max_waiters="7", max_waiters_per_key="3")
    victim, ops = teams.connect(A), teams.connect(OPS)
    with teams.connect(B) as gone:
        for key in (b"b/1", b"b/2", b"b/3"):
            gone.hold(key)
    eventually(lambda: teams.gauge("secret_connections")["b"] == 0, "the client has left")
    victim.hold(b"a/1")
    ops.hold(b"b/4")
    overload(victim, b"a/2")
    teams.server.logs("limit_reached resource=held_keys limit=5 top_secret=b top_count=3")

    add_waiters(victim, b"a/1", 3)
    add_waiters(ops, b"b/1", 2)
    add_waiters(ops, b"b/2", 1)
    overload(victim, b"a/1")
    teams.server.logs("limit_reached resource=waiters_per_key limit=3 top_secret=a top_count=3")
    add_waiters(ops, b"b/2", 1)
    overload(victim, b"a/1")
    teams.server.logs("limit_reached resource=waiters limit=7 top_secret=ops top_count=4")
    assert "the-secret" not in teams.server.log


def test_a_large_table_is_counted_too(start: Start) -> None:
    teams = start(max_held_keys="3000")
    early, late = teams.connect(A), teams.connect(B)
    for client, prefix, count in ((early, b"a/", 1_200), (late, b"b/", 1_800)):
        for number in range(count):
            client.acquire(b"%s%d" % (prefix, number), lease_ms=WAIT_MS)
        assert {client.read_frame()[0] for _ in range(count)} == {c.REPLY_GRANTED}
    overload(early, b"a/more")
    teams.server.logs(r"limit_reached resource=held_keys .*top_secret=b top_count=1[6-9]\d\d\b")


def test_forbidden_requests_are_logged_within_the_rate_limit(start: Start) -> None:
    teams, count = start(), 500
    client = teams.connect(A, client_id=7)
    client.send(c.OP_RELEASE, struct.pack("!QQ", 9_999, 1) + b"b/released")
    for _ in range(count - 1):
        client.acquire(b"b/1")
    assert {client.read_frame()[1][8] for _ in range(count)} == {c.ERROR_FORBIDDEN}
    teams.server.logs(r"warning request_forbidden keys=b/released client_id=7 .*peer=.* secret=a\n")
    teams.reload("info reloaded what=secrets")
    assert 1 < teams.server.log.count("request_forbidden") < count


def test_the_log_names_the_secret_that_has_taken_a_client_id(start: Start) -> None:
    teams = start()
    teams.connect(B, client_id=7)
    assert teams.refusal(A, client_id=7) == c.ERROR_FORBIDDEN
    teams.server.logs(r"warning forbidden .* secret=a .*other_secret=b\b")
    assert teams.refusal(OPS, client_id=7) == c.ERROR_TAKEN_OVER
    teams.server.logs(r"taken_over .* secret=ops .*other_secret=b\b")
    teams.reload("info reloaded what=secrets", secrets=f"a {A}\n")
    teams.connect(A, client_id=7).hold(b"a/1")
