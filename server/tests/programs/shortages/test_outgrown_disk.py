"""Tests that both servers recover by themselves from a table whose snapshot doesn't fit."""

import os
import struct
import time
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.protocol import constants_gen as c
from ticketing_server.raft.timing import Timing

from tests.patience import readiness, wait_until_ready
from tests.programs.admin_tool import back_up, give_lead
from tests.programs.durable_servers import FILLER, answer, durable, outrun_the_trailing_log
from tests.programs.flood import acquire, cancel, flooder, frame, long_keys
from tests.programs.servers import ADMIN, Cluster, Server, expect_equal_replicas, gauge
from tools.testing.small_disks import MIB, small_disk

pytestmark = pytest.mark.slow

RECOVERED = "there is disk space for the log again"
NOT_STORED = "the snapshot can't be stored"
LEASE_MS = int(30_000 * TIME_SCALE)
"""Several times as long as it takes to fill the disk."""


def leaked_set(number: int) -> bytes:
    listed = b"".join(bytes([len(key)]) + key for key in long_keys(1 + number, 16))
    return frame(c.OP_ACQUIRE_SET, 1_000 + number, struct.pack("!IIB", 0, LEASE_MS, 16) + listed)


def leak(server: Server, is_enough: Callable[[], bool]) -> None:
    """Acquire sets of 16 keys, and release none."""
    numbers = count()
    give_up_s = time.monotonic() + WAIT_S
    while not is_enough():
        assert time.monotonic() < give_up_s, server.log
        with suppress(ConnectionError), flooder(server) as client:
            replies = dict(client.ask([leaked_set(next(numbers)) for _ in range(100)]))
            if c.REPLY_GRANTED in replies:
                continue
        time.sleep(0.1)


def written_bytes(server: Server) -> int:
    return int(Path(f"/proc/{server.pid}/io").read_text().partition("wchar:")[2].split()[0])


def wait_for_leases(server: Server) -> None:
    give_up_s = time.monotonic() + LEASE_MS / 1_000 + WAIT_S
    while gauge(server, "held_keys") > 1:
        assert time.monotonic() < give_up_s, "no lease ends"
        time.sleep(0.2)


def test_leases_end_and_nothing_is_granted_until_the_snapshot_fits(
    program: list[str], tmp_path: Path
) -> None:
    with (
        small_disk(tmp_path / "disk", 32) as disk,
        durable([*disk.prefix, *program], tmp_path / "disk/data", keepalive="1h") as server,
    ):
        assert answer(server, b"quiet") == c.REPLY_GRANTED
        leak(server, lambda: NOT_STORED in server.log)
        keys, written = gauge(server, "held_keys"), written_bytes(server)
        failures, recoveries = server.log.count(NOT_STORED), server.log.count(RECOVERED)
        give_up_s = time.monotonic() + WAIT_S
        with flooder(server) as client:
            while server.log.count(NOT_STORED) < failures + 3:
                assert time.monotonic() < give_up_s, "it doesn't try to store its snapshot again"
                ((op, body),) = client.ask([acquire(1, b"refused")])
                assert (op, body[9:]) == (c.REPLY_ERROR, b"the disk is full; nothing was done")
                time.sleep(0.05)
            assert gauge(server, "held_keys") <= keys
            assert (readiness(server), gauge(server, "wal_room_bytes")) == ("the disk is full", 0)
            assert server.log.count(RECOVERED) == recoveries
            assert written_bytes(server) - written < 8 * MIB

            wait_for_leases(server)
            wait_until_ready(server)
            assert client.execute([acquire(2, b"refused")]) == b"A"
        assert server.logged("warning table_too_large")
        assert "the snapshot doesn't fit on the disk" in server.log
        eventually(lambda: server.log.count(RECOVERED) > recoveries, "the recovery is logged")
        server.kill()
        server.start()
        assert answer(server, b"quiet") == answer(server, b"refused") == c.REPLY_TIMED_OUT


def test_restarts_leave_the_space_that_ends_leases(program: list[str], tmp_path: Path) -> None:
    with (
        small_disk(tmp_path / "disk", 32) as disk,
        durable([*disk.prefix, *program], tmp_path / "disk/data") as server,
    ):
        assert answer(server, b"quiet") == c.REPLY_GRANTED
        leak(server, lambda: "table_too_large" in server.log)
        keys = gauge(server, "held_keys")
        for _ in range(3):
            server.kill()
            server.start()
            # A request that waits at the start must not slip through either.
            with flooder(server) as client:
                ((op, body),) = client.ask([acquire(1, b"refused")])
            assert (op, body[9:]) == (c.REPLY_ERROR, b"the disk is full; nothing was done")
            assert gauge(server, "held_keys") <= keys
        wait_for_leases(server)
        wait_until_ready(server)
        assert answer(server, b"refused") == c.REPLY_GRANTED
        assert answer(server, b"quiet") == c.REPLY_TIMED_OUT


@pytest.mark.parametrize("relief", ["tickets end", "space is added"])
def test_a_follower_catches_up_after_a_snapshot_that_did_not_fit(
    program: list[str], relief: str, tmp_path: Path
) -> None:
    sets = {number: long_keys(number, 16) for number in range(1_000, 2_000)}
    with (
        small_disk(tmp_path / "2", 32) as disk,
        Cluster(program, tmp_path, keepalive="1h", **ADMIN) as cluster,
    ):
        leader, _, follower = cluster.nodes
        follower.program = [*disk.prefix, *program]
        cluster.start()
        give_lead(cluster, 0)
        cluster.stop(2)
        ballast = disk.fill()
        os.truncate(ballast, ballast.stat().st_size - MIB)
        with flooder(leader) as client:
            client.execute(acquire(number, *keys) for number, keys in sets.items())
            outrun_the_trailing_log(leader)
            back_up(leader, tmp_path / "backup")
            follower.start()
            eventually(lambda: readiness(follower) == "the disk is full", "it lacks space")
            assert readiness(leader) == "ready"
            if relief == "space is added":
                ballast.unlink()
                wait_until_ready(follower)
            else:
                client.execute(cancel(number, keys[0]) for number, keys in sets.items())
                wait_until_ready(follower, wait_s=Timing().snapshot_retry_ns / 1e9 + WAIT_S)
            assert follower.logs("snapshot_installed").count("\n") == 1
            expect_equal_replicas(leader, follower)


def test_no_node_is_ready_while_most_disks_are_full(program: list[str], tmp_path: Path) -> None:
    with (
        small_disk(tmp_path / "1", 32) as one,
        small_disk(tmp_path / "2", 32) as two,
        Cluster(program, tmp_path, keepalive="1h", **ADMIN) as cluster,
    ):
        leader, *followers = cluster.nodes
        for follower, disk in zip(followers, (one, two), strict=True):
            follower.program = [*disk.prefix, *program]
        cluster.start()
        give_lead(cluster, 0)
        ballast = one.fill()
        two.fill()
        with flooder(leader) as client:
            # The followers stop at 2 MiB, so some of these requests get no reply.
            client.socket.settimeout(1)
            give_up_s = time.monotonic() + WAIT_S
            while any(readiness(follower) == "ready" for follower in followers):
                assert time.monotonic() < give_up_s, "the followers' logs have room"
                with suppress(TimeoutError):
                    list(client.ask(FILLER))
        eventually(lambda: "too few nodes" in readiness(leader), "the leader isn't ready")
        assert "ready" not in map(readiness, followers)

        ballast.unlink()
        wait_until_ready(leader, followers[0])
        assert answer(leader, b"key") == c.REPLY_GRANTED
