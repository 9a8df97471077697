"""Compares the data directory's disk with the largest lock table that the limits allow."""

import shutil
from pathlib import Path

from ticketing_server.cluster.snapshot_sizes import COST_BYTES, KEY_BYTES, WAITING_SET_BYTES
from ticketing_server.protocol.limits import Limits

_MIB = 1 << 20
_LOG_BYTES = 64 * _MIB
"""The segments that a snapshot doesn't free, and the next one."""


def small_disk_warnings(path: Path, limits: Limits) -> list[str]:
    """Return a warning unless the disk has space for the old snapshot, a new one, and some log."""
    snapshot = KEY_BYTES * limits.held_keys + WAITING_SET_BYTES * limits.waiters
    least = 2 * (snapshot + COST_BYTES * limits.connections) + _LOG_BYTES
    try:
        disk = shutil.disk_usage(path if path.exists() else path.parent)
        available = disk.free + sum(
            file.stat().st_size for file in path.glob("*") if file.is_file()
        )
    except OSError:
        return []  # Opening the directory gives the cause.
    if not disk.total or available >= least:
        return []
    return [
        f"the disk has {available // _MIB} MiB for {path}, but the limits need at least"
        f" {-(-least // _MIB)} MiB, and a table that outgrows its disk costs all holders"
        " their tickets; add space, or lower --max-waiters and --max-held-keys"
    ]
