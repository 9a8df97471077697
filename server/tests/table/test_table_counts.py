"""Tests that both lock tables count every event, whichever path handles it."""

import pytest
from ticketing_server.table.deadlines import MS
from ticketing_server.table.interface import Table

from tests.table.frame_rig import FrameRig, acquire, release

pytestmark = pytest.mark.usefixtures("fast_path")


def test_every_hold_time_is_recorded(table: Table) -> None:
    """Many short holds must outweigh a few expiries, or the upper percentiles are wrong."""
    rig = FrameRig(table)
    keys = [b"%02d" % number for number in range(50)]

    def acquire_all() -> list[int]:
        return [token for _, _, token, _ in rig.turn(*(acquire(1, key) for key in keys))]

    for _ in range(200):
        tokens = acquire_all()
        rig.now += MS
        rig.turn(*map(release, tokens, keys, strict=True))
    acquire_all()
    rig.now += 1_000 * MS
    rig.turn()
    counts = table.counts()
    by_bound = dict(zip(counts.hold.bounds_ns, counts.hold.counts, strict=False))
    assert {bound: n for bound, n in by_bound.items() if n} == {MS: 10_000, 1_000 * MS: 50}
    assert counts.hold.sum_ns == (10_000 + 50 * 1_000) * MS
    assert counts.ended == {"released": 10_000, "lease_over": 50, "operator": 0, "other_client": 0}
    assert counts.results == {("acquire", "granted"): 10_050, ("release", "released"): 10_000}
    assert counts.grants == 10_050


def test_releases_in_one_batch_keep_their_own_hold_times(table: Table) -> None:
    rig = FrameRig(table)
    for key in (b"a", b"b", b"c"):
        rig.turn(acquire(1, key + b"1"), acquire(2, key + b"2"))
        rig.now += 20 * MS
    tickets = ((1, b"a1"), (3, b"b1"), (4, b"b2"), (2, b"a2"), (5, b"c1"))
    rig.turn(*(release(token, key) for token, key in tickets))
    hold = table.counts().hold
    assert (sum(hold.counts), hold.sum_ns) == (5, (60 + 40 + 40 + 60 + 20) * MS)
