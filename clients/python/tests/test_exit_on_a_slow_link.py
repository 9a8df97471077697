"""Tests that a forked worker's exit frees its keys on a server that is far away."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from programs import run_program
from ticketing_conformance.cluster import network
from ticketing_server.testing import ServerThread
from waiting import assert_empty

from tools.testing.private_network import private_network

pytestmark = pytest.mark.slow
SECRET = "secret-of-a-distant-server"


@pytest.fixture
def own_network(tmp_path: Path) -> Iterator[None]:
    if reason := network.missing():
        pytest.skip(reason)
    if not os.path.exists("/dev/net/tun"):
        pytest.skip("needs /dev/net/tun")
    (resolv_conf := tmp_path / "resolv.conf").touch()
    with private_network(resolv_conf):
        yield


@pytest.mark.usefixtures("own_network")
@pytest.mark.parametrize(("keys", "round_trip_s"), [(100, 0.05), (3, 0.3)])
def test_a_forked_worker_that_exits_frees_all_its_keys(keys: int, round_trip_s: float) -> None:
    """REQ-SHUT-EXIT: `multiprocessing` ends the worker without exit handlers."""
    from tools.testing.slow_link import FAR, NEAR, slow_link  # Windows can't import it

    program = f"""
        import contextlib, multiprocessing, sys, ticketing.sync
        client = ticketing.sync.connect(secret={SECRET!r}, lazy=True, lease=3600)
        def work():
            with contextlib.ExitStack() as stack:
                for number in range({keys}):
                    stack.enter_context(client.acquire(str(number)))
                sys.exit(7)
        worker = multiprocessing.get_context("fork").Process(target=work)
        worker.start()
        worker.join()
        assert worker.exitcode == 7
    """
    with (
        slow_link(round_trip_s),
        ServerThread(SECRET, listen=f"{NEAR}:0", allow_plaintext="on") as server,
    ):
        run_program(program, f"ticketing://{FAR}:{server.address[1]}")
        assert_empty(server)
