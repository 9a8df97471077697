"""Tests that a lease doesn't end early while a time daemon runs the server's clock fast."""

import platform
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.servers import Server, is_static

pytestmark = pytest.mark.slow

LEASE_MS = 1_000


def with_raw_rate(program: list[str], percent: int, folder: Path) -> dict[str, str]:
    """Return the variables under which a process sees its raw clock run at another rate."""
    if (sys.platform, platform.machine()) != ("linux", "x86_64") or shutil.which("cc") is None:
        pytest.skip("this fault needs Linux on x86-64, and a C compiler")
    if is_static(program):
        pytest.skip("a static program ignores LD_PRELOAD")
    source, library = Path(__file__).with_name("raw_clock.c"), folder / "raw_clock.so"
    build = ["cc", "-shared", "-fPIC", f"-DPERCENT={percent}", "-o", library, source, "-ldl"]
    subprocess.run(build, check=True)
    return {"LD_PRELOAD": str(library)}


@pytest.mark.parametrize(
    ("raw_percent", "least_leases"), [(50, 2), (200, 1)], ids=["slewed fast", "slewed slow"]
)
def test_a_lease_follows_the_slower_clock(
    program: list[str], mode: dict[str, str], raw_percent: int, least_leases: int, tmp_path: Path
) -> None:
    variables = with_raw_rate(program, raw_percent, tmp_path)
    # No lease ends during the failover grace, which follows each start with a data directory.
    settings = mode | {"failover_grace": "0"} if mode else mode
    with (
        Server(program, env=variables, **settings) as server,
        PlainClient(server.address) as holder,
        PlainClient(server.address, client_id=2) as waiter,
    ):
        begun_s = time.monotonic()
        holder.hold(b"key", LEASE_MS)
        waiter.acquire(b"key", wait_ms=60_000)
        while (op := waiter.read_frame()[0]) != c.REPLY_GRANTED:
            assert op == c.REPLY_DROPPED
        assert time.monotonic() - begun_s > 0.95 * least_leases * LEASE_MS / 1_000
