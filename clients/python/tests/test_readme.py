"""Tests that the README's example matches the example file, and that it runs."""

import inspect
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
import ticketing
import ticketing.sync
from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerThread
from waiting import LONG, revoke

from tools.testing.code_blocks import code_blocks, parse_blocks

ROOT = Path(__file__).parents[1]
README = (ROOT / "README.md").read_text("utf-8")


def test_the_readmes_examples_match_their_files() -> None:
    printed = [(name, it.code) for it in parse_blocks(README) if (name := it.label("example"))]
    assert len(printed) == 2
    for name, text in printed:
        assert text == (ROOT / name).read_text("utf-8")


@pytest.mark.parametrize("example", ["quickstart.py", "first_lock.py", "traced.py"])
def test_the_example_runs(example: str, server: ServerThread) -> None:
    done = subprocess.run(
        [sys.executable, str(ROOT / "examples" / example)],
        env={**clean_environment(), "TICKETING_URL": server.url},
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert re.fullmatch(r"I hold orders/42 with token \d+\n", done.stdout)
    assert done.stderr == ""


def test_options_and_errors_are_all_in_the_readme() -> None:
    for option in inspect.signature(ticketing.connect).parameters:
        assert f"`{option}`" in README, option
    for name in ticketing.__all__:
        if name.endswith("Error") and name != "TicketingError":
            assert f"`{name}`" in README, name


def test_both_apis_have_the_same_names_and_arguments() -> None:
    """The asyncio and blocking APIs have the same method names and parameters.

    Only the blocking API has `cancel`, and a timeout for `wait_lost`. The asyncio API relies on
    `asyncio.timeout` and the cancellation of tasks instead.
    """
    pairs = [(ticketing.Client, ticketing.sync.Client), (ticketing.Ticket, ticketing.sync.Ticket)]
    for one, other in pairs:
        names = {name for name in dir(one) if not name.startswith("_")}
        assert names == {name for name in dir(other) if not name.startswith("_")}
        for name in names - {"wait_lost"}:
            if callable(getattr(one, name)):
                blocking = inspect.signature(getattr(other, name)).parameters
                assert list(inspect.signature(getattr(one, name)).parameters) == [
                    parameter for parameter in blocking if parameter != "cancel"
                ]
    assert inspect.signature(ticketing.connect).parameters.keys() == (
        inspect.signature(ticketing.sync.connect).parameters.keys()
    )


def test_every_public_name_is_documented() -> None:
    modules = [ticketing, ticketing.sync, ticketing.errors, ticketing.events]
    for module in modules:
        for name in dir(module):
            value = getattr(module, name)
            if name.startswith("_") or not getattr(value, "__module__", "").startswith("ticketing"):
                continue
            if inspect.isclass(value) or inspect.isfunction(value):
                assert value.__doc__, name
            if inspect.isclass(value) and not name.endswith("Like"):
                for member, what in vars(value).items():
                    if not member.startswith("_") and (
                        inspect.isfunction(what) or isinstance(what, property)
                    ):
                        assert what.__doc__, f"{name}.{member}"


def test_the_example_of_try_acquire_holds_its_key(server: ServerThread) -> None:
    (code,) = (it for it in code_blocks(README, "python") if re.match("if .*try_acquire", it))
    with ticketing.sync.connect(server.url) as client:
        holders: list[int] = []

        def count_holders(_token: int) -> None:
            holders.append(client.inspect("report").holder_count)

        exec(code, {"client": client, "build_report": count_holders})
        count_holders(0)
    assert holders == [1, 0]


def test_the_example_of_an_outage_passes() -> None:
    (code,) = (it for it in code_blocks(README, "python") if it.startswith("import pytest"))
    exec(code, {})


def test_the_example_turns_an_event_into_json() -> None:
    (code,) = re.findall(r"`(json\.dumps.*?)`", README)
    event = ticketing.events.Lost(("a", b"\xff"), 7, ticketing.LostReason.EXPIRED)
    text = eval(code, {"json": json, "event": event})
    assert json.loads(text)["token"] == "7"


@pytest.mark.parametrize(
    ("example", "start", "wait"),
    [
        ("quickstart.py", "asyncio", "await ticket.wait_lost()"),
        ("first_lock.py", "signal", "client.ping()"),
    ],
)
def test_the_handler_for_sigterm_frees_the_key(example: str, start: str, wait: str) -> None:
    (handler,) = re.findall(rf"`({start}\.[^`]*SIGTERM[^`]*)`", README)
    text = (ROOT / "examples" / example).read_text("utf-8")
    text = re.sub(r"( +)print.*", rf"\1{handler}; print(flush=True)\n\1while True: {wait}", text)
    with (
        ServerThread() as server,
        subprocess.Popen(
            [sys.executable, "-c", f"import signal, sys\n{text}"],
            env={**clean_environment(), "TICKETING_URL": server.url},
            stdout=subprocess.PIPE,
        ) as program,
    ):
        assert program.stdout is not None
        program.stdout.readline()
        assert server.counters().tickets == 1
        program.terminate()
        program.wait(LONG)
        assert server.counters().tickets == 0


@pytest.mark.parametrize("example", ["quickstart.py", "first_lock.py"])
def test_the_first_example_fails_if_its_lock_is_lost(example: str, server: ServerThread) -> None:
    """The example doesn't look at its ticket, so only the end of its block can report the loss."""
    text = (ROOT / "examples" / example).read_text("utf-8")
    text = re.sub(r"print.*", "print(ticket.token, flush=True); input()", text)
    with subprocess.Popen(
        [sys.executable, "-c", text],
        env={**clean_environment(), "TICKETING_URL": server.url},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as program:
        assert program.stdout is not None
        revoke(server, "orders/42", int(program.stdout.readline()))
        _, errors = program.communicate("\n", LONG)
    assert program.returncode == 1
    assert "LostError" in errors
