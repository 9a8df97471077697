"""Tests both servers at a limit on processes, which refuses every new thread."""

import os
from contextlib import ExitStack, closing, suppress
from itertools import count
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import ServerBroken, start_together

from tests.patience import wait_until_ready
from tests.programs.durable_servers import (
    FILLER,
    KEEPS_WAITERS,
    answer,
    durable,
    make_queue_long,
    make_table_large,
    outrun_the_trailing_log,
)
from tests.programs.flood import flooder
from tests.programs.hand_made_peer import NodeWithPeer
from tests.programs.marks import only_python, only_ticketingd
from tests.programs.refusals import THREADS, injected, logs, strace
from tests.programs.servers import ADMIN, Cluster, Server

pytestmark = pytest.mark.slow


def refuse_threads(stack: ExitStack, *servers: Server) -> None:
    for server in servers:
        stack.enter_context(injected(server.pid, THREADS, "error=EAGAIN"))


def test_a_peer_with_a_host_name_is_dialled_again(program: list[str], tmp_path: Path) -> None:
    with ExitStack() as stack:
        named = NodeWithPeer(program, stack, tmp_path, 0, "localhost")
        named.node.start()
        control, _ = named.pair()
        refuse_threads(stack, named.node)
        control.close()
        named.listener.settimeout(WAIT_S / 3)
        named.pair()
        assert named.node.terminate() == 0


def test_the_log_grows_and_is_replaced_by_a_snapshot(program: list[str], tmp_path: Path) -> None:
    with durable(program, tmp_path) as server, ExitStack() as stack:
        refuse_threads(stack, server)
        with flooder(server) as client:
            while (tmp_path / "wal-000000000001").exists():
                assert c.REPLY_ERROR not in client.execute(FILLER)
        assert answer(server, b"key") == c.REPLY_GRANTED
        assert server.terminate() == 0
        assert "bug" not in server.log


@only_python("ticketingd has one event loop.")
def test_the_python_server_stops_gracefully_on_asyncios_loop(program: list[str]) -> None:
    with Server(program, loop="asyncio") as server, ExitStack() as stack:
        refuse_threads(stack, server)
        assert server.terminate() == 0


def test_a_changed_secret_is_loaded(program: list[str], tmp_path: Path) -> None:
    secrets = tmp_path / "secrets"
    secrets.write_text("a" * 32)
    with durable(program, tmp_path / "data", secret_file=str(secrets)) as server:
        with ExitStack() as stack:
            refuse_threads(stack, server)
            secrets.write_text("b" * 32)
            logs(server, " reloaded ")
        assert "bug" not in server.log


def test_followers_catch_up_from_a_large_snapshot(program: list[str], tmp_path: Path) -> None:
    with Cluster(program, tmp_path) as cluster, ExitStack() as stack:
        start_together(cluster.nodes)
        wait_until_ready(*cluster.nodes)
        slot = cluster.leader(WAIT_S, unanimous=True)
        leader, follower = cluster.nodes[slot], cluster.nodes[slot - 1]
        follower.kill()
        make_table_large(leader)
        # The pause may change the leader, so neither node may have the whole log.
        firsts = [tmp_path / str(other % 3) / "wal-000000000001" for other in (slot, slot - 2)]
        while any(first.exists() for first in firsts):
            outrun_the_trailing_log(leader)
        cluster.pause(slot)
        cluster.pause(slot - 2)
        follower.start()
        refuse_threads(stack, *cluster.nodes)
        cluster.resume(slot)
        cluster.resume(slot - 2)
        logs(follower, "snapshot_installed")
        wait_until_ready(*cluster.nodes)
        assert not any("bug" in node.log for node in cluster.nodes)


@only_ticketingd("The Python server needs a new process for that.")
def test_ticketingd_replays_its_log_for_a_snapshot(program: list[str], tmp_path: Path) -> None:
    with durable(program, tmp_path, **KEEPS_WAITERS) as server, ExitStack() as stack:
        make_queue_long(server)
        refuse_threads(stack, server)
        while not list(tmp_path.glob("snapshot-*")):
            outrun_the_trailing_log(server)
        eventually(lambda: not (tmp_path / "wal-000000000001").exists(), "the log is deleted")
        assert "snapshot_failed" not in server.log


def test_a_start_without_threads_can_be_repeated(program: list[str], tmp_path: Path) -> None:
    for first in count(1):
        # With -D, the server and not strace is the test's child.
        refusing = strace(THREADS, f"error=EAGAIN:when={first}+", "-D")
        with closing(durable([*refusing, *program], tmp_path)) as server:
            with suppress(ServerBroken):
                server.start()
                assert answer(server, b"key") == c.REPLY_GRANTED
                break
            assert server.wait() == 6, server.log
            assert ": no thread can be started: " in server.log
            assert "bug" not in server.log
    assert first > 1


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can be a user without other processes")
def test_an_admin_port_without_threads_exits_with_6(program: list[str]) -> None:
    access = ("--inh-caps=+dac_override", "--ambient-caps=+dac_override")
    user = ["setpriv", f"--reuid={100_000 + os.getpid()}", *access]
    for limit in count(1):
        limited = [*user, "prlimit", f"--nproc={limit}", *program]
        with closing(Server(limited, **ADMIN)) as server:
            with suppress(ServerBroken):
                server.start()
                assert server.terminate() == 0
                break
            assert (server.wait(), ": no thread can be started: " in server.log) == (6, True)
    assert limit > 1
