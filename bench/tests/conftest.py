"""Fixtures that build the load generator once for all tests in this folder."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

BENCH = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(BENCH))


@pytest.fixture(scope="session")
def built() -> Path:
    """Build the load generator where the benchmarks look for it, and return that folder."""
    if shutil.which("gcc") is None or shutil.which("make") is None:
        pytest.skip("no gcc or no make: the load generator needs GCC 16 and make")
    folder = BENCH / "loadgen"
    done = subprocess.run(
        ["make", "-C", folder], capture_output=True, text=True, timeout=300, check=False
    )
    assert done.returncode == 0, done.stderr
    return folder


@pytest.fixture(scope="session")
def loadgen(built: Path) -> Path:
    return built / "loadgen"
