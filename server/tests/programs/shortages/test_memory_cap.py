"""Tests that the system's cap on memory lowers the limits, so that a leak can't kill a server."""

import re
import subprocess
from pathlib import Path

import pytest
from ticketing_server.protocol import constants_gen as c

from tests.programs.durable_servers import FILLER, KEEPS_WAITERS, answer, durable
from tests.programs.flood import acquire, flooder, memory_bytes
from tests.programs.servers import PYTHON, Server, gauge, run

pytestmark = [pytest.mark.slow, pytest.mark.needs_proc]

MIB = 1 << 20
_CONTAINER = (
    "mount -t tmpfs none /sys/fs/cgroup && cd /sys/fs/cgroup && mkdir memory"
    ' && echo "$0" | tee memory.max >memory/memory.limit_in_bytes && cd / && exec "$@"'
)


_TASK_OF_VERSION_1 = (
    "mount -t tmpfs none /sys/fs/cgroup && cd /sys/fs/cgroup && mkdir memory"
    " && echo 9223372036854771712 >memory/memory.limit_in_bytes"
    ' && printf "rss 1\\nhierarchical_memory_limit $0\\n" >memory/memory.stat'
    ' && echo 4:memory:/ecs/task >groups && mount --bind groups /proc/$$/cgroup && exec "$@"'
)


def in_container(size_mib: int, program: list[str], script: str = _CONTAINER) -> list[str]:
    """Return a command that sees this cap. Nothing enforces it, so tests compare the peak."""
    words = ["unshare", "--map-root-user", "--mount", "sh", "-c", script, str(size_mib * MIB)]
    if subprocess.run([*words, "true"], check=False).returncode:
        pytest.skip("this user can't mount a tmpfs in a namespace")
    return [*words, *program]


def lowered(text: str) -> dict[str, int]:
    """Return the limits that a log says were lowered."""
    return {name: int(limit) for name, limit in re.findall(r"--max-(\S+) to (\d+)", text)}


def check(command: list[str], *flags: str) -> str:
    done = run(command, "--check", "--listen=127.0.0.1:0", *flags)
    assert done.returncode == 0, done.stderr
    return done.stderr


def key(number: int) -> bytes:
    return b"%0128d" % number


def flood_until_snapshots(server: Server, count: int) -> None:
    wanted = gauge(server, "snapshot_duration_seconds_count") + count
    with flooder(server) as client:
        for _ in range(1_000):
            client.execute(FILLER * 10)
            if gauge(server, "snapshot_duration_seconds_count") >= wanted:
                return
    pytest.fail("no snapshot was made")


@pytest.mark.parametrize(("size_mib", "keys", "waiters"), [(256, 250_000, 0), (64, 20_000, 10_000)])
def test_the_limits_admit_what_fits(
    program: list[str], size_mib: int, keys: int, waiters: int, tmp_path: Path
) -> None:
    # With a data directory, the Python server needs more memory than this for such a table.
    data_dir = "off" if program == PYTHON else tmp_path
    said = check(in_container(size_mib, program), f"--data-dir={data_dir}")
    assert f"the container allows only {size_mib}MiB, so the server lowers" in said
    assert keys <= lowered(said)["held-keys"] < 2_000 * size_mib
    assert waiters <= lowered(said)["waiters"] < 2_000 * size_mib


def test_the_cap_of_a_hidden_parent_group_counts(program: list[str]) -> None:
    assert "the container allows only 256MiB" in check(
        in_container(256, program, _TASK_OF_VERSION_1)
    )


def test_only_unset_limits_are_lowered(program: list[str]) -> None:
    capped = in_container(256, program)
    assert lowered(check(capped, "--max-held-keys=1000000")).keys() == {"waiters"}
    assert lowered(check(capped, "--max-waiters=1000000")).keys() == {"held-keys"}
    assert lowered(check(capped, "--max-memory=256MiB")) == {}
    assert lowered(check(in_container(8_192, program))) == {}


@pytest.mark.parametrize("size_mib", [96, 256])
def test_a_leak_is_refused_within_the_cap_and_survives_a_restart(
    program: list[str], size_mib: int, tmp_path: Path
) -> None:
    with durable(in_container(size_mib, program), tmp_path, **KEEPS_WAITERS) as server:
        keys, waiters = lowered(server.log)["held-keys"], lowered(server.log)["waiters"]
        with flooder(server) as client:
            ops = client.execute(acquire(1 + n, key(n)) for n in range(keys + 10))
            assert ops == b"A" * keys + b"B" * 10
            waits = (acquire(2 * keys + n, key(n % keys)) for n in range(waiters + 10))
            assert client.execute(waits) == b"B" * 10
        flood_until_snapshots(server, 2)
        assert memory_bytes(server, "VmHWM") < size_mib * MIB
        server.kill()
        server.start()
        assert answer(server, key(0)) == c.REPLY_TIMED_OUT
        assert answer(server, b"new") == c.REPLY_OVERLOADED
        assert (gauge(server, "held_keys"), gauge(server, "waiters")) == (keys, waiters)
        assert memory_bytes(server, "VmHWM") < size_mib * MIB


def test_keys_above_a_lowered_limit_stay_held(program: list[str], tmp_path: Path) -> None:
    capped = in_container(16, program)
    keys = lowered(check(capped, f"--data-dir={tmp_path}"))["held-keys"] + 10
    with durable(program, tmp_path) as server, flooder(server) as client:
        assert client.execute(acquire(1 + n, key(n)) for n in range(keys)) == b"A" * keys
    with durable(capped, tmp_path) as server:
        assert answer(server, key(keys - 1)) == c.REPLY_TIMED_OUT
        assert answer(server, b"new") == c.REPLY_OVERLOADED
        assert gauge(server, "held_keys") == keys


def test_the_printed_settings_show_the_lowered_limits(program: list[str]) -> None:
    command = in_container(256, program)
    printed = run(command, "--print-settings", "--listen=127.0.0.1:0").stdout
    rows = re.findall(r"^max-(\S+) +(\d+) +memory-cap$", printed, re.MULTILINE)
    assert {name: int(limit) for name, limit in rows} == lowered(check(command)) != {}
