"""Tests that both servers recover by themselves from a table whose snapshot doesn't fit."""

from __future__ import annotations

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

from tests.patience import readiness, wait_until_ready
from tests.programs.durable_servers import answer, durable
from tests.programs.flood import acquire, flooder, frame, long_keys
from tests.programs.servers import Server, gauge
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
        eventually(lambda: server.log.count(RECOVERED) > recoveries, "the recovery is logged")
        server.kill()
        server.start()
        assert answer(server, b"quiet") == answer(server, b"refused") == c.REPLY_TIMED_OUT
