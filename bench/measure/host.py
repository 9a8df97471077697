"""Describes the benchmark host and the Python build that runs the server."""

import json
import os
import platform
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from measure.servers import BenchError

SYNCS = 200
BLOCK_BYTES = 4096

_ASK_BUILD = """
import json, platform, sysconfig
names = sysconfig.get_config_vars()
try:
    import uvloop
    loop = "uvloop " + uvloop.__version__
except ImportError:
    loop = "asyncio"
print(json.dumps({
    "version": platform.python_version(),
    "compiler": platform.python_compiler(),
    "arguments": str(names.get("CONFIG_ARGS", "")),
    "loop": loop,
}))
"""


def processor() -> str:
    """Return the CPU model name, as reported by the kernel."""
    try:
        lines = Path("/proc/cpuinfo").read_text(encoding="utf-8").splitlines()
    except OSError:
        lines = []
    for line in lines:
        if line.startswith("model name"):
            return line.partition(":")[2].strip()
    return platform.machine()


def system() -> str:
    """Return the distribution name, if available, and the kernel version."""
    try:
        name = platform.freedesktop_os_release()["PRETTY_NAME"]
    except OSError, KeyError:
        name = platform.system()
    return f"{name}, kernel {platform.release()}"


def kind_of_build(arguments: str) -> str:
    """Describe a Python build's optimisations, based on its `configure` arguments.

    Debian and Ubuntu build Python with profile-guided optimisation, but without the usual
    `--enable-optimizations` flag. Their builds are recognised by the `--with-wheel-pkg-dir`
    argument instead.
    """
    if "--enable-optimizations" in arguments:
        return "PGO"
    if "--with-wheel-pkg-dir=/usr/share/python-wheels" in arguments:
        return "PGO (the distribution's package)"
    return "plain (configured without --enable-optimizations)"


def python_build(python: str) -> str:
    """Run `python` to find out how it was built and which event loop is available.

    This matters when interpreting the results: without profile-guided optimisation, Python uses 15
    to 20 % more CPU time for the same work.
    """
    done = subprocess.run(
        [python, "-c", _ASK_BUILD], capture_output=True, text=True, timeout=30, check=True
    )
    told: dict[str, str] = json.loads(done.stdout)
    kind = kind_of_build(told["arguments"])
    return f"CPython {told['version']}, {kind}, {told['compiler']}, {told['loop']}"


def filesystem(folder: Path) -> str:
    """Return the file system type for `folder`, such as ext4."""
    device = os.stat(folder).st_dev
    wanted = f"{os.major(device)}:{os.minor(device)}"
    for line in Path("/proc/self/mountinfo").read_text(encoding="utf-8").splitlines():
        fields, _, source = line.partition(" - ")
        if fields.split()[2] == wanted:
            return source.split()[0]
    return "unknown"


def check_disk(folder: Path) -> None:
    """Raise BenchError if the folder is on an in-memory file system.

    Syncs are almost instant on such a file system, so the results would be misleading.
    """
    kind = filesystem(folder)
    if kind in ("tmpfs", "ramfs"):
        raise BenchError(f"{folder} is on {kind}, where a sync costs nothing: use another --disk")


def fdatasync_us(folder: Path) -> float:
    """Return the median time, in µs, to overwrite and sync a 4 KiB block in `folder`."""
    times = []
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        os.pwrite(file.fileno(), bytes(SYNCS * BLOCK_BYTES), 0)
        os.fsync(file.fileno())
        for number in range(SYNCS):
            start = time.perf_counter()
            os.pwrite(file.fileno(), b"x" * BLOCK_BYTES, number * BLOCK_BYTES)
            os.fdatasync(file.fileno())
            times.append(time.perf_counter() - start)
    return statistics.median(times) * 1e6


def idle_seconds() -> float:
    """Return how long the average core has been idle since the host started."""
    return float(Path("/proc/uptime").read_text(encoding="ascii").split()[1]) / (
        os.cpu_count() or 1
    )


def other_use() -> float:
    """Return the share of the cores that other programs use, once the builds' files are written."""
    os.sync()
    began, idle = time.monotonic(), idle_seconds()
    time.sleep(2)
    return max(0, 1 - (idle_seconds() - idle) / (time.monotonic() - began))


def describe(python: str, disk: Path) -> dict[str, str]:
    """Return the host details needed to interpret the results."""
    return {
        "cpu": f"{os.cpu_count()} × {processor()}",
        "system": system(),
        "server_python": python_build(python),
        "disk": f"{filesystem(disk)}, fdatasync of 4 KiB {fdatasync_us(disk):.0f} µs",
    }
