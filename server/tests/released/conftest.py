"""Makes the simulator and the helpers in the parent directory importable."""

from __future__ import annotations

import sys
from pathlib import Path

sys.path[:0] = [str(Path(__file__).parents[1]), str(Path(__file__).parents[2] / "sim")]
sys.path.append(str(Path(__file__).parents[1] / "sim"))

from rust_garbage import collect_rust_garbage  # noqa: E402, F401
