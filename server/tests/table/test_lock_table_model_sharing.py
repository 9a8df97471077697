"""Runs the model test with semaphores, readers, inspect requests, labels and prefixes.

Covers REQ-SHARE-WRITER, REQ-SHARE-SMALLEST, REQ-SHARE-ALONE, REQ-SHARE-RESENT, REQ-SHARE-HELDLIMIT,
REQ-INSPECT-COUNTS, REQ-INSPECT-LABEL, REQ-INSPECT-PAUSED, REQ-ACCESS-PREFIX and REQ-ACCESS-SET.
"""

import pytest

from tests.table.sharing_machine import (
    run_sharing,
)

pytestmark = pytest.mark.usefixtures("fast_path")


@pytest.mark.parametrize(
    "seed", [*range(6), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(6, 60))]
)
def test_long_random_runs(seed: int) -> None:
    run_sharing(seed)
