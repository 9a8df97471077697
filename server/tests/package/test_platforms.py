"""Tests the commands as they start on Windows, which lacks modules that the server needs."""

import subprocess
import sys

import pytest
from ticketing_conformance.polling import WAIT_S

# The standard library must be imported first, because it looks at the platform too.
_AS_ON_WINDOWS = """
import asyncio, runpy, shutil, ssl, sys, sysconfig, tempfile, time
sysconfig.get_paths()
sys.platform = "win32"
del time.clock_gettime_ns, time.CLOCK_MONOTONIC, time.CLOCK_BOOTTIME
sys.modules.update(fcntl=None, resource=None)
runpy.run_module(sys.argv.pop(1), run_name="__main__")
"""


def on_windows(*words: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", _AS_ON_WINDOWS, *words]
    return subprocess.run(command, capture_output=True, text=True, timeout=2 * WAIT_S, check=False)


@pytest.mark.parametrize(
    "words",
    [("ticketing_server",), ("ticketing_server.admin", "recover", "--data-dir", "data")],
    ids=["server", "recover"],
)
def test_what_needs_unix_is_refused_in_one_sentence(words: tuple[str, ...]) -> None:
    done = on_windows(*words)
    assert done.returncode == 2
    (line,) = done.stderr.splitlines()
    assert "doesn't run on Windows" in line


def test_a_secret_can_be_made_anywhere() -> None:
    assert len(on_windows("ticketing_server", "secret").stdout) == 44
