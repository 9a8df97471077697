"""Tests what a program leaves on the server when it exits without closing its client."""

import multiprocessing
import os
import queue
import socket
import subprocess
import sys
import textwrap
import threading
from collections.abc import Iterator
from contextlib import ExitStack, suppress

import pytest
import ticketing.sync
from programs import run_program
from scripted import welcome
from server_side import decode_request, encode_reply
from ticketing import _sync_ticket
from ticketing._driver.runner import Runner
from ticketing._host.process import runs_exit_handlers
from ticketing_server.testing import ServerThread
from waiting import LONG

from tools.testing.scripted_server import ScriptedServer, read_frame

PRELUDE = "import os, sys, threading, time, ticketing.sync\nconnect = ticketing.sync.connect"


@pytest.fixture
def server() -> Iterator[ServerThread]:
    """A server for one test, which may leave tickets on it."""
    with ServerThread() as running:
        yield running


def held(server: ServerThread, *keys: str) -> list[str]:
    """Return those of the keys that are held."""
    with ticketing.sync.connect(server.url, release_on_close=True) as client:
        tickets = {key: client.try_acquire(key) for key in keys}
    return [key for key, ticket in tickets.items() if ticket is None]


def test_an_unfinished_generator_does_not_hold_up_the_exit(server: ServerThread) -> None:
    """REQ-SHUT-EXIT: its blocks end when the client's thread can no longer run."""
    program = """
        def rows():
            with connect() as client, client.acquire("k", lease=3600):
                yield 1
                yield 2
        unfinished = rows()
        next(unfinished)
    """
    assert run_program(program, server.url, prelude=PRELUDE).stderr == ""
    assert held(server, "k") == []


def test_an_exit_releases_only_what_nobody_uses(server: ServerThread) -> None:
    """REQ-SHUT-EXITONLY: a thread that is still working keeps its lock."""
    program = """
        client = connect(lease=3600)
        working = threading.Semaphore(0)
        def work(ticket):
            with ticket:
                working.release()
                time.sleep(LONG)
        passed_on = client.acquire("passed on")
        for job in (lambda: work(client.acquire("working")), lambda: work(passed_on)):
            threading.Thread(target=job, daemon=True).start()
            working.acquire()
        kept = [client.acquire("main")]
        ended = threading.Thread(target=lambda: kept.append(client.acquire("ended")))
        ended.start()
        client.acquire("handed over").hand_over()
        kept.append(connect(release_on_close=False).acquire("option off", lease=3600))
    """
    run_program(program, server.url, prelude=PRELUDE)
    stays = ["passed on", "working", "handed over", "option off"]
    assert held(server, "main", "ended", *stays) == stays


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_the_exit_of_a_forked_child_releases_nothing_of_its_parent(server: ServerThread) -> None:
    """REQ-SHUT-EXITONLY REQ-FORK-TICKETS: the parent's ticket survives."""
    program = """
        with connect() as client:
            ticket = client.acquire("k")
            if os.fork() == 0:
                sys.exit()
            os.wait()
            ticket.extend()
    """
    run_program(program, server.url, prelude=PRELUDE)


def test_the_programs_exit_handlers_still_have_their_locks(server: ServerThread) -> None:
    """REQ-SHUT-EXITLAST: it doesn't matter when a handler was registered."""
    program = """
        import atexit
        def check(when):
            ticket.extend()
            print(when)
        atexit.register(check, "before the import")
        import ticketing
        atexit.register(check, "after the import")
        ticket = ticketing.sync.connect().acquire("k", lease=3600)
    """
    done = run_program(program, server.url)
    assert (done.stdout, done.stderr) == ("after the import\nbefore the import\n", "")
    assert held(server, "k") == []


def test_clearing_the_exit_handlers_releases_nothing(server: ServerThread) -> None:
    """REQ-SHUT-EXITONLY: `multiprocessing` and some test runners clear them."""
    program = """
        import atexit
        with connect() as client, client.acquire("k") as ticket:
            atexit._clear()
            ticket.extend()
    """
    run_program(program, server.url, prelude=PRELUDE)


LEAVING = {
    "sync": """
        ticketing._sync_ticket._EXIT_WAIT_S = 0  # leaves the release to the exit handler
        client = connect()
        try:
            with client.acquire("k", lease=3600):
                sys.exit()
        finally:
            kept = client
    """,
    "asyncio": """
        import asyncio
        client = ticketing.connect()
        async def main():
            await client
            async with client.acquire("k", lease=3600):
                sys.exit()
        asyncio.run(main())
    """,
}


@pytest.mark.parametrize("api", LEAVING)
def test_an_exit_reconnects_to_deliver_a_release(api: str) -> None:
    """REQ-SHUT-EXIT: the first connection dies with the release, and the second gets it."""
    releases: queue.SimpleQueue[int] = queue.SimpleQueue()

    def script(connection: socket.socket) -> None:
        welcome(connection)
        name, fields = decode_request(read_frame(connection))
        if name == "acquire":
            connection.sendall(
                encode_reply("granted", {"request_id": 1, "token": 7, "waited_ms": 0})
            )
            read_frame(connection)
        elif name == "release":
            releases.put(fields["token"])
            connection.sendall(encode_reply("released", {"request_id": fields["request_id"]}))

    with ScriptedServer(script) as scripted:
        run_program(LEAVING[api], scripted.url, prelude=PRELUDE)
    assert releases.get_nowait() == 7


@pytest.mark.parametrize(
    "program",
    [
        """
        client = connect(lease=3600)
        threading.Thread(target=client.acquire, args=["dropped"]).start()
        """,
        """
        import asyncio, ticketing
        client = ticketing.connect(lazy=True, lease=3600)
        async def job(granted):
            ticket = await client.acquire("dropped")
            granted.set()
            await asyncio.sleep(LONG)
        async def main():
            granted = asyncio.Event()
            asyncio.create_task(job(granted))
            await granted.wait()
        asyncio.run(main())
        """,
        """
        import asyncio, ticketing
        client = ticketing.connect(lazy=True, lease=3600)
        async def main():
            await client.acquire("dropped")
        asyncio.run(main())
        """,
    ],
    ids=["thread", "cancelled task", "main task"],
)
def test_an_exit_releases_a_dropped_ticket(program: str) -> None:
    """REQ-SHUT-EXIT: the client is a global that nobody closes."""
    with ServerThread() as server:
        run_program(program, server.url, prelude=PRELUDE)
        assert held(server, "dropped") == []


@pytest.mark.parametrize(
    "program",
    [
        """
        def main():
            client = connect(lease=3600)
            tickets = [client.acquire(key) for key in "ab"]
            tickets.append(connect(release_on_close=False).acquire("option off", lease=3600))
        main()
        """,
        """
        import asyncio, ticketing
        async def main():
            client = await ticketing.connect(lease=3600)
            other = await ticketing.connect(lease=3600, release_on_close=False)
            tickets = [await client.acquire(key) for key in "ab"]
            tickets.append(await other.acquire("option off"))
        asyncio.run(main())
        """,
    ],
    ids=["blocking", "asyncio"],
)
def test_an_exit_releases_the_tickets_of_a_client_that_main_has_dropped(
    server: ServerThread, program: str
) -> None:
    """REQ-SHUT-EXIT: the collected client is already closing when the exit begins."""
    run_program(program, server.url, prelude=PRELUDE)
    assert held(server, "a", "b", "option off") == ["option off"]


WORKERS = {
    "sync": """
        def work(key):
            with client.acquire(key):
                sys.exit()
    """,
    "asyncio": """
        import asyncio
        client = ticketing.connect(lazy=True, lease=3600)
        async def main(key):
            async with client.acquire(key):
                sys.exit()
        def work(key):
            asyncio.run(main(key))
    """,
}


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
@pytest.mark.parametrize("api", WORKERS)
def test_a_forked_worker_that_exits_in_a_block_frees_its_key(
    server: ServerThread, api: str
) -> None:
    """REQ-SHUT-EXIT: `multiprocessing` ends the worker without exit handlers."""
    keys = [str(number) for number in range(20)]
    program = f"""
        import multiprocessing
        ticketing._sync_ticket._EXIT_WAIT_S = LONG  # the machine may be busy
        ticketing._sync_ticket._EXIT_WAITS_S = LONG
        client = connect(lazy=True, lease=3600)
        {WORKERS[api]}
        for key in {keys}:
            worker = multiprocessing.get_context("fork").Process(target=work, args=[key])
            worker.start()
            worker.join()
            assert worker.exitcode == 0
    """
    run_program(program, server.url, prelude=PRELUDE)
    assert held(server, *keys) == []


def test_an_exit_leaves_its_block_without_a_server(server: ServerThread) -> None:
    with ticketing.sync.connect(server.url, lease=3600, reply_timeout=3600) as client:
        ticket = client.acquire("k")
        server.stop()

        def leave() -> None:
            with suppress(SystemExit), ticket:
                raise SystemExit

        leaving = threading.Thread(target=leave)
        leaving.start()
        leaving.join(LONG)
        assert not leaving.is_alive()


class ExitWaits:
    """Replaces each wait for a release with a step of a fake clock, and records its length."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.reply_s: dict[ticketing.sync.Client, float] = {}
        """How long each client's server takes to answer."""
        self.write_s = 0.0
        """How long a client's thread takes to write a release."""
        self.writes: list[float] = []
        self._waits: list[float] = []
        release = _sync_ticket.Ticket._release

        def wait(ticket: ticketing.sync.Ticket, seconds: float) -> None:
            self._waits.append(min(seconds, self.reply_s[ticket._client]))
            release(ticket, None)

        def write(_runner: Runner, seconds: float) -> None:
            self.writes.append(min(seconds, self.write_s))

        monkeypatch.setattr(_sync_ticket.Ticket, "_release", wait)
        monkeypatch.setattr(Runner, "wait_until_written", write, raising=False)
        monkeypatch.setattr(_sync_ticket, "monotonic", lambda: sum(self._waits + self.writes))

    def of_exit(self, *clients: ticketing.sync.Client) -> list[float]:
        """Exit from one block of each client, innermost first, and return each block's wait."""
        return self.of_exit_from([client.acquire(str(at)) for at, client in enumerate(clients)])

    def of_exit_from(self, tickets: list[ticketing.sync.Ticket]) -> list[float]:
        """Exit from the tickets' blocks, innermost first, and return each block's wait."""
        self._waits.clear()
        with suppress(SystemExit), ExitStack() as stack:
            for ticket in reversed(tickets):
                stack.enter_context(ticket)
            raise SystemExit
        return self._waits


def test_an_exit_waits_only_once_for_a_silent_server(server, monkeypatch) -> None:
    """REQ-SHUT-EXIT: another client, and an exit after one that was caught, still get to wait."""
    waits = ExitWaits(monkeypatch)
    with ticketing.sync.connect(server.url) as silent, ticketing.sync.connect(server.url) as other:
        waits.reply_s = {silent: LONG, other: 0.125}
        assert waits.of_exit(*[silent] * 100, other) == [0.5, *[0] * 99, 0.125]
        assert waits.of_exit(silent) == [0.5]


def test_an_exit_waits_a_second_in_all_for_silent_servers(server, monkeypatch) -> None:
    """REQ-SHUT-EXIT"""
    waits = ExitWaits(monkeypatch)
    with ExitStack() as stack:
        clients = [stack.enter_context(ticketing.sync.connect(server.url)) for _ in range(4)]
        waits.reply_s = dict.fromkeys(clients, LONG)
        assert waits.of_exit(*clients) == [0.5, 0.5, 0, 0]


@pytest.mark.parametrize(("keys", "reply_s"), [(100, 0.0625), (3, 0.375)])
def test_a_worker_waits_for_each_answer_of_a_slow_server(server, monkeypatch, keys, reply_s):
    """REQ-SHUT-EXIT"""
    waits = ExitWaits(monkeypatch)
    monkeypatch.setattr(multiprocessing.process, "_parent_process", object())
    with ticketing.sync.connect(server.url) as client:
        waits.reply_s = {client: reply_s}
        assert waits.of_exit(*[client] * keys) == [reply_s] * keys


def test_a_main_process_waits_a_second_in_all_for_a_slow_server(server, monkeypatch) -> None:
    """REQ-SHUT-EXIT: its exit handler delivers the other releases in one round trip."""
    waits = ExitWaits(monkeypatch)
    with ticketing.sync.connect(server.url) as client:
        waits.reply_s = {client: 0.125}
        assert waits.of_exit(*[client] * 10) == [*[0.125] * 8, 0, 0]


def test_an_exit_waits_half_a_second_in_all_for_its_writes(server, monkeypatch) -> None:
    """REQ-SHUT-EXIT: the client's thread may be stuck, or short of turns."""
    waits = ExitWaits(monkeypatch)
    waits.write_s = 0.25
    with ticketing.sync.connect(server.url) as client:
        waits.reply_s = {client: LONG}
        waits.of_exit(*[client] * 4)
        assert waits.writes == [0.25, 0.25, 0, 0]


def test_a_release_that_times_out_early_counts_as_unanswered(server, monkeypatch) -> None:
    """REQ-SHUT-EXIT: otherwise, each block would wait for the whole `reply_timeout`."""
    waits = ExitWaits(monkeypatch)
    with ticketing.sync.connect(server.url, reply_timeout=0.001) as client:
        tickets = [client.acquire(str(number), lease=3600) for number in range(3)]
        server.stop()
        waits.reply_s = {client: 0.125}
        assert waits.of_exit_from(tickets) == [0.125, 0, 0]


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_a_forked_worker_writes_the_releases_that_it_does_not_wait_for() -> None:
    """REQ-SHUT-EXIT: the server answers no release."""
    program = """
        import contextlib, multiprocessing
        ticketing._sync_ticket._EXIT_WAITS_S = 0
        ticketing._sync_ticket._EXIT_WRITES_S = LONG  # the machine may be busy
        def work():
            sys.setswitchinterval(LONG)  # the client's thread runs only while this one waits
            with contextlib.ExitStack() as stack:
                for number in range(100):
                    stack.enter_context(client.acquire(str(number)))
                sys.exit()
        client = connect(lazy=True, lease=3600)
        worker = multiprocessing.get_context("fork").Process(target=work)
        worker.start()
        worker.join()
    """
    released: queue.SimpleQueue[int] = queue.SimpleQueue()

    def script(connection: socket.socket) -> None:
        welcome(connection)
        for _ in range(200):
            name, fields = decode_request(read_frame(connection))
            while name == "ping":
                name, fields = decode_request(read_frame(connection))
            if name == "acquire":
                grant = {"token": fields["request_id"], "waited_ms": 0}
                connection.sendall(encode_reply("granted", fields | grant))
            else:
                released.put(fields["token"])

    with ScriptedServer(script) as scripted:
        run_program(program, scripted.url, prelude=PRELUDE)
        assert {released.get(timeout=LONG) for _ in range(100)} == set(range(1, 101))


@pytest.mark.parametrize("method", multiprocessing.get_all_start_methods())
def test_only_a_spawned_worker_is_known_to_run_exit_handlers(method) -> None:
    with multiprocessing.get_context(method).Pool(1) as pool:
        assert pool.apply_async(runs_exit_handlers).get(LONG) == (method == "spawn")


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system can't fork")
def test_a_fork_after_the_import_of_the_blocking_client_is_noticed() -> None:
    program = """
        import os, ticketing.sync

        if os.fork() == 0:
            from ticketing._host.process import runs_exit_handlers
            print(runs_exit_handlers(), flush=True)
            os._exit(0)
        os.wait()
    """
    assert run_program(program, url="").stdout == "False\n"


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system can't fork")
@pytest.mark.parametrize(
    ("steps", "is_known"),
    [
        ("spawn fork", False),
        ("spawn set:fork default", False),
        ("set:fork default set:spawn", False),
        ("spawn set:fork", True),
        ("set:spawn default", True),
    ],
)
def test_a_worker_is_known_to_run_exit_handlers_by_its_own_start(steps, is_known, tmp_path) -> None:
    program = """
        import multiprocessing, sys

        def work(step=None, *later):
            if step is None:
                from ticketing._host.process import runs_exit_handlers
                print(runs_exit_handlers())
            elif step.startswith("set:"):
                multiprocessing.set_start_method(step[4:], force=True)
                work(*later)
            else:
                maker = multiprocessing if step == "default" else multiprocessing.get_context(step)
                worker = maker.Process(target=work, args=later)
                worker.start()
                worker.join()

        if __name__ == "__main__":
            work(*sys.argv[1:])
    """
    (tmp_path / "main.py").write_text(textwrap.dedent(program))
    command = [sys.executable, tmp_path / "main.py", *steps.split()]
    assert subprocess.check_output(command, text=True, timeout=LONG) == f"{is_known}\n"
