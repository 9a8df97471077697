"""Tests that a server that a leak has filled survives its ordinary work under `ulimit -d`."""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import count, cycle, islice
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.admin_tool import back_up
from tests.programs.durable_servers import KEEPS_WAITERS, answer, durable, tear_log
from tests.programs.flood import HOUR_MS, acquire, flooder, release, share
from tests.programs.marks import only_ticketingd, sampled_in_python
from tests.programs.servers import ADMIN, PYTHON, Cluster, Server, gauge
from tests.programs.system_faults import SystemFaults

pytestmark = [pytest.mark.slow, pytest.mark.needs_proc]

CAP_MIB = 64
PYTHON_CAP_MIB = 384
"""The Python server reserves most of this for its process and its admin port."""
REQUEST_IDS = count(1)

type Leak = Callable[[Server], None]


def capped(program: list[str], size_mib: int) -> list[str]:
    return ["sh", "-c", f'ulimit -d {size_mib << 10} && exec "$0" "$@"', *program]


def with_admin_cap(program: list[str]) -> list[str]:
    return capped(program, PYTHON_CAP_MIB if program == PYTHON else CAP_MIB)


def key(number: int) -> bytes:
    return b"%0128d" % number


def set_of(number: int) -> list[bytes]:
    return [b"%062d%02d" % (number, place) for place in range(c.SET_KEYS_MAX)]


def send_until_refused(server: Server, requests: Iterator[bytes]) -> int:
    """Return the number of grants. Reading a metric instead would leave a stale page cached."""
    grants = 0
    with flooder(server) as client:
        for _ in range(2_000):
            replies = client.execute(islice(requests, 500))
            grants += replies.count(c.REPLY_GRANTED)
            if c.REPLY_OVERLOADED in replies:
                return grants
    pytest.fail("a million requests were admitted")


def wait_for_single_keys(server: Server, held: int) -> None:
    send_until_refused(server, (acquire(next(REQUEST_IDS), key(n % held)) for n in count()))


def exclusive_keys(server: Server) -> None:
    requests = (acquire(next(REQUEST_IDS), key(n)) for n in count())
    wait_for_single_keys(server, held=send_until_refused(server, requests))


def semaphores(server: Server) -> None:
    requests = (share(next(REQUEST_IDS), key(n), limit=3) for n in count())
    wait_for_single_keys(server, held=send_until_refused(server, requests))


def sets_of_new_keys(server: Server) -> None:
    """Wait for sets that have one of 100 held keys each."""
    with flooder(server) as client:
        client.execute(acquire(next(REQUEST_IDS), key(n)) for n in range(100))
    sets = (acquire(next(REQUEST_IDS), key(n % 100), *set_of(n)[1:]) for n in count())
    send_until_refused(server, sets)


def sets_of_held_keys(server: Server) -> None:
    """Ask for the same 100 sets again and again."""
    sets = [[key(16 * n + place) for place in range(16)] for n in range(100)]
    send_until_refused(server, (acquire(next(REQUEST_IDS), *keys) for keys in cycle(sets)))


def wait_for_pairs(server: Server) -> None:
    """Wait for one held key and a new one, as transfers from a stuck account do."""
    with flooder(server) as client:
        client.execute([acquire(next(REQUEST_IDS), key(0))])
    send_until_refused(server, (acquire(next(REQUEST_IDS), key(0), key(-n)) for n in count(1)))


def pairs_and_keys(server: Server) -> None:
    wait_for_pairs(server)
    send_until_refused(server, (acquire(next(REQUEST_IDS), key(n)) for n in count(1)))


EACH_LEAK = pytest.mark.parametrize(
    "leak", [exclusive_keys, semaphores, sets_of_new_keys, sets_of_held_keys, pairs_and_keys]
)


def size_of_table(server: Server) -> tuple[float, float]:
    return gauge(server, "held_keys"), gauge(server, "waiters")


def outrun_the_trailing_log(cluster: Cluster) -> None:
    """Write more than a node keeps for its followers, with requests that a full table takes."""
    releases = [release(1, 1, key(0))] * 5_000

    def write() -> bool:
        # On a busy machine, the leader may change.
        with suppress(ConnectionError), flooder(cluster.leading()) as client:
            return set(client.execute(releases)) == {c.REPLY_NOT_HELD}
        return False

    for _ in range(25):
        eventually(write, "the leader logs the requests")


@EACH_LEAK
def test_a_leak_is_refused_in_memory_mode(program: list[str], leak: Leak) -> None:
    size_mib = 128 if program == PYTHON else CAP_MIB
    with Server(capped(program, size_mib), data_dir="off", **KEEPS_WAITERS) as server:
        leak(server)
        assert answer(server, key(0)) == c.REPLY_TIMED_OUT


@pytest.mark.parametrize("leak", [wait_for_pairs, sets_of_new_keys])
@pytest.mark.parametrize("is_on_disk", [True, False])
def test_a_backlog_of_sets_leaves_room_for_other_keys(
    program: list[str], leak: Leak, is_on_disk: bool, tmp_path: Path
) -> None:
    settings = {"data_dir": str(tmp_path / "data") if is_on_disk else "off", **KEEPS_WAITERS}
    with Server(with_admin_cap(program), **settings, **ADMIN) as server:
        with flooder(server) as client:
            # With fewer, pairs would reach the limit on waiters first.
            client.execute(acquire(next(REQUEST_IDS), b"busy/%d" % n) for n in range(21_000))
        leak(server)
        assert answer(server, b"free") == c.REPLY_GRANTED
        with flooder(server) as client:
            pair = acquire(next(REQUEST_IDS), b"from", b"to")
            assert list(client.execute([pair])) == [c.REPLY_GRANTED]
            assert list(client.execute([acquire(1, b"busy/0", b"busy/1")])) == [c.REPLY_OVERLOADED]
            assert not client.execute(acquire(2 + n, b"busy/%d" % n) for n in range(100))


def test_a_resent_request_is_not_refused_while_its_first_copy_is_in_the_log(
    program: list[str], tmp_path: Path
) -> None:
    """REQ-ACQUIRE-HELD: the call would fail, and nobody would release its key."""
    sync_s = 1
    server = durable(capped(program, 128 if program == PYTHON else CAP_MIB), tmp_path / "data")
    faults = SystemFaults(tmp_path / "faults", server)
    with server, PlainClient(server.address) as first:
        token = first.hold(b"wanted", lease_ms=HOUR_MS)
        send_until_refused(server, (share(next(REQUEST_IDS), key(n), limit=3) for n in count()))
        faults.delay_syncs(sync_s)
        first.socket.sendall(release(2, token, b"wanted"))
        # The key is still in use, so the request is admitted, and follows in the next sync.
        time.sleep(sync_s / 2)
        first.socket.sendall(acquire(3, b"wanted"))
        assert first.read_frame()[0] == c.REPLY_RELEASED
        with PlainClient(server.address, hello=False) as second:
            assert second.say_hello("", "test", client_id=1, number=2)[0] == c.REPLY_WELCOME
            replies = second.execute([acquire(3, b"wanted"), acquire(4, b"new")])
            assert sorted(replies) == [c.REPLY_GRANTED, c.REPLY_OVERLOADED]


@EACH_LEAK
def test_a_full_server_makes_backups_and_restarts(
    program: list[str], leak: Leak, tmp_path: Path
) -> None:
    with durable(with_admin_cap(program), tmp_path / "data", **ADMIN, **KEEPS_WAITERS) as server:
        leak(server)
        # The alert on limits needs this count.
        assert re.search(r'result="overloaded"} [1-9]', server.get("/metrics", WAIT_S))
        size = size_of_table(server)
        for name in ("before", "after"):
            back_up(server, tmp_path / name)
            server.kill()
            server.start()
            assert answer(server, key(0)) == c.REPLY_TIMED_OUT
            assert size_of_table(server) == size


@EACH_LEAK
def test_a_full_server_stores_its_pause_after_a_cut_log(
    program: list[str], leak: Leak, tmp_path: Path
) -> None:
    path, size_mib = tmp_path / "data", 128 if program == PYTHON else CAP_MIB
    with durable(capped(program, size_mib), path, restart_grace="0", **KEEPS_WAITERS) as server:
        leak(server)
        size = size_of_table(server)
        # The second start has the whole table in a snapshot, and the first may have it in the log.
        for _ in range(2):
            server.kill()
            tear_log(path)
            server.start()
            assert answer(server, key(0)) == c.REPLY_TIMED_OUT
            assert gauge(server, "grants_paused_seconds") > 0
            assert size_of_table(server) == size


def fill_and_send_a_snapshot(cluster: Cluster, leak: Leak, tmp_path: Path) -> None:
    cluster.launch(0, 1, 2)
    leader = cluster.leading()
    leak(leader)
    size = size_of_table(leader)
    slot = (cluster.nodes.index(leader) + 1) % 3
    eventually(lambda: size_of_table(cluster.nodes[slot]) == size, "the follower is full")
    # With a snapshot of its own, the follower starts with a full table.
    back_up(cluster.nodes[slot], tmp_path / "of-follower")
    cluster.stop(slot)
    outrun_the_trailing_log(cluster)
    for number, node in enumerate(cluster.running):
        back_up(node, tmp_path / f"of-peer-{number}")
    cluster.launch(slot)
    follower = cluster.nodes[slot]
    follower.logs("snapshot_installed")
    back_up(follower, tmp_path / "installed")
    assert size_of_table(follower) == size


@sampled_in_python("Its followers take long to fill.")
@EACH_LEAK
def test_a_full_follower_installs_the_leaders_snapshot(
    program: list[str], leak: Leak, tmp_path: Path
) -> None:
    with Cluster(with_admin_cap(program), tmp_path, **ADMIN, **KEEPS_WAITERS) as cluster:
        fill_and_send_a_snapshot(cluster, leak, tmp_path)


@only_ticketingd("The Python server's limits leave room for a second table.")
def test_a_follower_needs_no_room_for_two_tables(program: list[str], tmp_path: Path) -> None:
    settings = {"max_held_keys": "52000", "max_waiters": "100", **ADMIN, **KEEPS_WAITERS}
    with Cluster(with_admin_cap(program), tmp_path, **settings) as cluster:
        fill_and_send_a_snapshot(cluster, semaphores, tmp_path)


@only_ticketingd("The figures are those of its limits.")
def test_a_table_above_the_limits_survives(program: list[str], tmp_path: Path) -> None:
    """Release 1.1.0 admitted this much under the cap."""
    limits = {"max_held_keys": "52000", "max_waiters": "19000"}
    with durable(program, tmp_path / "data", **limits, **KEEPS_WAITERS) as server:
        semaphores(server)
    with durable(with_admin_cap(program), tmp_path / "data", **ADMIN, **KEEPS_WAITERS) as server:
        assert answer(server, b"new") == c.REPLY_OVERLOADED
        assert size_of_table(server) == (52_000, 19_000)
        server.kill()
        server.start()
        assert answer(server, key(51_999)) == c.REPLY_TIMED_OUT
