"""Chooses the simulation seeds.

These include a fixed range of seeds, seeds that have exposed bugs before, and newly generated
seeds.
"""

import time
from collections.abc import Iterator
from hashlib import blake2b
from itertools import islice
from pathlib import Path
from random import Random, SystemRandom

import ticketing_server

from ticketing_sim.rust_build import ENGINE

FIXED = 208
"""The default seeds include all below this number.

Together, they are known to trigger every event in `runs.RARE`.
"""
DRAWN = 52
"""The number of further default seeds, which are derived from a hash of both nodes."""
_KEPT_PLAIN = (
    28535462,  # a member with the cluster id but no log never learned that the cluster exists
    2119455962,  # the same bug
    2846230683,  # one write replaced an entry that the reply to the old leader acknowledged
    1498988226,  # slot 0 lost its disk before every member had received the first entry
    684752397,  # slot 0 revealed the cluster id, and then lost power before saving it
)
KEPT = (
    *_KEPT_PLAIN,
    21176203921,  # an old durable server admitted a restricted secret before its first term
    3000009,  # a durable server's first write kept its vote and lost its first entry
    3000019,  # five nodes with slow disks split the vote until a lease ran out
    6000261,  # the simulator wiped a disk while another one had never stored an entry
    47000425,  # the trial of slow disks left no time for a snapshot's write
    66500047,  # the ledger took a Rust node's first compaction for the cluster's beginning
    31678236482,  # the nodes had no leader for 8 s after their links had slowed
)
"""Seeds that have exposed bugs. When you add one, describe the bug in a comment."""
PLAIN = 56
"""Seeds below this number use only exclusive locks, and their clusters are never upgraded.

They cover a cluster that still has table version 1, and most of the deliberate bugs are known to
show in them.
"""
_SEEDS = 1 << 32


def is_plain(seed: int) -> bool:
    """Return whether a seed runs without limits, inspect requests, prefixes and upgrades."""
    return seed < PLAIN or seed in _KEPT_PLAIN


def of_source() -> Iterator[int]:
    """Yield seeds that change with the source code of the Python server and of the Rust node."""
    digest = blake2b(usedforsecurity=False)
    python = Path(ticketing_server.__file__).parent.rglob("*.py")
    rust = (path for crate in ("node", "table") for path in (ENGINE / crate / "src").rglob("*.rs"))
    for path in (*sorted(python), *sorted(rust)):
        digest.update(path.read_bytes())
    return _draw(Random(digest.digest()))


def of_chance() -> Iterator[int]:
    """Yield random seeds."""
    return _draw(SystemRandom())


def by_default() -> Iterator[int]:
    """Yield the seeds of `./nox -s sim` and `./nox -s full`."""
    yield from range(FIXED)
    yield from KEPT
    yield from islice(of_source(), DRAWN)


def until(end_s: float, seeds: Iterator[int]) -> Iterator[int]:
    """Yield seeds until the monotonic clock reaches `end_s`."""
    for seed in seeds:
        if time.monotonic() >= end_s:
            return
        yield seed


def _draw(random: Random) -> Iterator[int]:
    while True:
        yield random.randrange(_SEEDS)
