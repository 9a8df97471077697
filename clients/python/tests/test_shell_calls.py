"""Tests `ticketing acquire`, `extend`, `release` and `ping` against a real server."""

import json
import os
import re
import signal
import socket
import subprocess

import pytest
import ticketing.sync
from scripted import welcome
from server_side import decode_request, encode_reply
from shell import COMMAND, environment, finish, running
from ticketing import LostReason
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerThread
from waiting import LONG, UNIT, assert_empty

from tools.testing.scripted_server import ScriptedServer, read_frame


def test_a_ticket_outlives_the_command_that_took_it(server: ServerThread) -> None:
    taken = finish(server.url, "acquire", "two words")
    assert taken.returncode == 0
    reference = taken.stdout.rstrip("\n")
    assert re.fullmatch(r"[1-9]\d*:two%20words", reference)
    assert finish(server.url, "acquire", "two words", "--no-wait").returncode == 75
    assert finish(server.url, "extend", reference, "--lease", "1m").returncode == 0
    assert server.counters().tickets == 1
    assert finish(server.url, "release", reference).returncode == 0
    assert_empty(server)
    for late in ("release", "extend"):
        done = finish(server.url, late, reference)
        assert done.returncode == 76
        assert "two words" in done.stderr


def test_release_lets_the_server_tell_the_holder(server: ServerThread) -> None:
    """REQ-HANDOVER-TELL: no renewal is due, so only the server's notice can end the job."""
    script = "echo $TICKETING_TOKEN; sleep 600"
    with running(server.url, "k", "--lease", "1h", script=script) as run:
        assert finish(server.url, "release", f"{run.read_line()}:k").returncode == 0
        code, errors = run.end()
    assert code == 76
    assert f"is lost ({LostReason.OTHER_CLIENT.value})" in errors


@pytest.mark.parametrize(
    ("key", "typed"),
    [
        ("orders/42", "orders/42"),
        ("orders/42", "orders%2F42"),
        ("team:café 1", "team:café 1"),
        ("a/%41", "a/%2541"),
        ("a/100%", "a/100%"),
        ("a/\udcff", "a/\udcff"),
    ],
)
def test_release_takes_the_key_as_inspect_does(server: ServerThread, key: str, typed: str) -> None:
    token = finish(server.url, "acquire", key).stdout.partition(":")[0]
    assert finish(server.url, "release", f"{token}:{typed}").returncode == 0
    assert_empty(server)


def test_inspect_mentions_a_key_prefix_at_a_terminal_if_it_finds_nobody(
    server: ServerThread,
) -> None:
    def said_at_terminal(*words: str) -> bytes:
        reader, terminal = os.openpty()
        with open(reader, "rb") as screen, open(terminal, "wb", buffering=0) as errors:
            command, variables = [*COMMAND, "inspect", *words], environment(server.url)
            subprocess.run(command, env=variables, stderr=errors, timeout=2 * LONG, check=True)
            errors.write(b"\n")
            return screen.readline().strip()

    reference = finish(server.url, "acquire", "shop/k").stdout.strip()
    assert b"has a key prefix" in said_at_terminal("k")
    assert said_at_terminal("shop/k") == said_at_terminal("k", "--json") == b""
    done = finish(server.url, "inspect", "k")
    assert (done.stdout, done.stderr) == ("'k' has 0 holders and 0 waiters\n", "")
    assert finish(server.url, "release", reference).returncode == 0


def test_release_with_another_key_frees_nothing(server: ServerThread) -> None:
    token = finish(server.url, "acquire", "a/%41").stdout.partition(":")[0]
    done = finish(server.url, "release", f"{token}:a/%41")
    assert (done.returncode, "'a/A'" in done.stderr) == (76, True)
    assert server.counters().tickets == 1


@pytest.mark.parametrize(
    ("command", "reference", "sentence"),
    [
        ("release", "7:a\nb", "control character: write it as %0A"),
        ("release", "7:a\x9bb", "control character: write it as %C2%9B"),
        ("release", "orders/42", "takes TOKEN:KEY, where TOKEN is the ticket's number"),
        ("release", "0:orders/42", "takes TOKEN:KEY, where TOKEN is the ticket's number"),
        ("release", "7:", "the key is empty"),
        ("release", f"7:{'/' * 129}", "the key has 129 bytes"),
        ("extend", "7:orders/42", "takes only what `ticketing acquire` printed"),
    ],
)
def test_a_bad_reference_names_its_fault(
    server: ServerThread, command: str, reference: str, sentence: str
) -> None:
    done = finish(server.url, command, reference)
    assert done.returncode == 64
    assert sentence in done.stderr


def test_a_release_whose_first_answer_is_lost_succeeds() -> None:
    requests = []

    def script(connection: socket.socket) -> None:
        welcome(connection)
        name, fields = decode_request(read_frame(connection))
        requests.append((name, fields["token"]))
        if len(requests) > 1:
            connection.sendall(encode_reply("not_held", {"request_id": fields["request_id"]}))

    with ScriptedServer(script) as scripted:
        assert finish(scripted.url, "release", "7:k").returncode == 0
    assert requests == [("release", 7)] * 2


def test_a_reference_that_nobody_can_read_is_released(server: ServerThread) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    words = [*COMMAND, "acquire", "k", "--lease", "10m"]
    done = subprocess.run(words, env=environment(server.url), stdout=writer, timeout=LONG)
    os.close(writer)
    assert done.returncode != 0
    assert_empty(server)


def test_extend_makes_the_lease_longer(server: ServerThread) -> None:
    reference = finish(server.url, "acquire", "k", "--lease", "1m").stdout.strip()
    assert finish(server.url, "extend", reference, "--lease", "1h").returncode == 0
    with ticketing.sync.connect(server.url) as client:
        ticket = client.adopt(reference, lease=1)
        assert ticket.remaining > 60
        ticket.release()


@pytest.mark.slow
def test_the_lease_of_acquire_and_extend_is_fixed() -> None:
    with ServerThread() as own:
        reference = finish(own.url, "acquire", "k", "--lease", str(2 * UNIT)).stdout.strip()
        assert finish(own.url, "extend", reference, "--lease", str(2 * UNIT)).returncode == 0
        assert_empty(own)
        counters = own.counters()
    assert (counters.requests["extend", "extended"], counters.tickets_ended["lease_over"]) == (1, 1)


def test_acquire_and_ping_can_print_json(server: ServerThread) -> None:
    found = json.loads(finish(server.url, "acquire", "k", "--json").stdout)
    token = found["reference"].partition(":")[0]
    assert found == {"key": "k", "keys": ["k"], "token": token, "reference": f"{token}:k"}
    assert finish(server.url, "release", found["reference"]).returncode == 0
    assert json.loads(finish(server.url, "ping", "--json").stdout)["milliseconds"] > 0


def test_one_reference_stands_for_a_set(server: ServerThread) -> None:
    reference = finish(server.url, "acquire", "b", "a").stdout.strip()
    assert finish(server.url, "acquire", "b", "-n").returncode == 75
    assert finish(server.url, "release", f" {reference}\r").returncode == 0
    assert_empty(server)


@pytest.mark.parametrize(
    ("line", "warns"),
    [
        ("run staging/a k -c true", True),
        ("run k --quiet -c true", True),
        ("acquire k --lease 100ms", True),
        ("inspect k", True),
        ("run staging/k -c true", False),
        ("ping", False),
    ],
)
def test_a_key_without_the_prefix_of_the_variable_gets_one_warning(
    server: ServerThread, line: str, warns: bool
) -> None:
    """REQ-URL-PREFIXVARIABLE"""
    done = finish(server.url, *line.split(), TICKETING_KEY_PREFIX="staging/")
    warning = (
        "ticketing: TICKETING_KEY_PREFIX is 'staging/', but this command doesn't add it to 'k';"
        " to share a key with clients that use the prefix, write 'staging/k'\n"
    )
    assert (done.returncode, done.stderr) == (0, warning if warns else "")
    assert_empty(server)


def test_ping_reports_whether_the_server_responds() -> None:
    with ServerThread() as server:
        done = finish(server.url, "ping")
        assert (done.returncode, done.stderr) == (0, "")
        assert done.stdout.startswith("the server responded after ")
    assert finish(server.url, "ping").returncode == 69


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_ends_the_wait(server: ServerThread, number: signal.Signals) -> None:
    with ticketing.sync.connect(server.url) as client, client.acquire("busy"):
        waiting = subprocess.Popen([*COMMAND, "acquire", "busy"], env=environment(server.url))
        eventually(lambda: server.counters().waiters_attached == 1)
        waiting.send_signal(number)
        assert waiting.wait(60) == -number
        counters = server.counters()
        assert (counters.waiters_attached, counters.waiters_detached) == (0, 0)
