"""The factor by which a slow machine stretches every time limit of the harness."""

import math
import os

VARIABLE = "TEST_TIME_SCALE"


def parse_scale(text: str) -> float:
    """Return the factor that the variable's text names. An empty text means 1."""
    try:
        scale = float(text.strip() or "1")
    except ValueError:
        scale = math.nan
    if not 1 <= scale < math.inf:
        raise SystemExit(f"{VARIABLE} must be a number of at least 1 (got {text!r})")
    return scale


TIME_SCALE = parse_scale(os.environ.get(VARIABLE, ""))
WHOLE_SCALE = math.ceil(TIME_SCALE)
"""The factor for leases and other durations, which must be whole numbers."""
