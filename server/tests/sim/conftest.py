"""Adds the simulator and the shared test helpers to the import path."""

import sys
from pathlib import Path

sys.path[:0] = [str(Path(__file__).parents[2] / "sim"), str(Path(__file__).parents[1])]

from rust_garbage import collect_rust_garbage  # noqa: E402, F401
