"""Tests both lock tables with more holders than the model test can afford, and their versions."""

from random import Random

import pytest
from ticketing_server.protocol.limits import Limits, Term
from ticketing_server.table import batches
from ticketing_server.table.interface import WORK_MAX, Table
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.table import PythonTable

from tests.table.frame_rig import FrameRig, acquire, frame, release
from tests.table.table_pair import u64

pytestmark = pytest.mark.usefixtures("fast_path")

MS = 1_000_000
READER = 0xFFFF


@pytest.mark.parametrize("count", [2_000, pytest.param(100_000, marks=pytest.mark.slow)])
def test_many_readers_are_granted_and_expire_in_small_steps(table: Table, count: int) -> None:
    """REQ-SHARE-BATCH, REQ-SHARE-READER: 0xFFFF is no limit, even for more than 65,535 readers."""
    rig = FrameRig(table)
    rig.turn(acquire(0, b"k"), *(acquire(number, b"k", READER) for number in range(1, count + 1)))
    turns = [rig.turn(release(1, b"k"))[1:], *rig.later_turns()]
    assert [len(turn) for turn in turns[:-1]] == [16] + [256] * (len(turns) - 2)
    assert [reply[1] for turn in turns for reply in turn] == list(range(1, count + 1))
    (reply,) = rig.turn(frame("Q", 7, b"k"))
    assert reply == ("Q", 7, count, 0, 0, [(token, READER, 1_000, b"") for token in range(2, 18)])
    rig.now += 1_000 * MS
    turns = rig.later_turns()
    assert max(map(len, turns)) <= 128
    assert sum(map(len, turns)) == count
    assert (table.key(b"k"), table.counts().held_keys) == (None, 0)


def test_nobody_overtakes_the_readers_of_a_later_turn(table: Table) -> None:
    """REQ-SHARE-NOPASS"""
    rig = FrameRig(table)
    rig.turn(acquire(0, b"k"), *(acquire(number, b"k", READER) for number in range(1, 21)))
    replies = rig.turn(release(1, b"k"), acquire(21, b"k", READER, 0), acquire(22, b"k", READER))
    assert replies[17:] == [("T", 21)]
    assert [reply[1] for reply in rig.turn()] == [17, 18, 19, 20, 22]


def test_many_releases_in_one_turn_cause_few_further_grants(table: Table) -> None:
    rig, keys = FrameRig(table), [b"%d" % number for number in range(100)]
    rig.turn(*(acquire(0, key) for key in keys))
    rig.turn(
        *(acquire(16 * n + i, key, READER) for n, key in enumerate(keys) for i in range(1, 17))
    )
    rig.turn(*(release(token, key) for token, key in enumerate(keys, 1)))
    assert table.counts().shared_tickets == 100 + 256
    rig.later_turns()
    assert (table.counts().shared_tickets, table.counts().shared_keys) == (1_600, 100)


def test_a_crowd_does_not_starve_the_readers_of_another_key(table: Table) -> None:
    rig = FrameRig(table)
    for key, count in ((b"crowd", 2_000), (b"few", 40)):
        rig.turn(acquire(0, key), *(acquire(n, key, READER) for n in range(1, count + 1)))
    rig.turn(release(1, b"crowd"), release(2, b"few"))
    rig.turn()
    assert len(table.holders(b"few", 0, 100)) == 40


def test_readers_of_the_same_turn_count_as_held_keys(table: Table) -> None:
    """REQ-SHARE-HELDLIMIT: the fast path must notice the grants that a release has caused."""
    rig = FrameRig(table, held_keys=5)
    rig.turn(acquire(0, b"k"), *(acquire(number, b"k", READER) for number in range(1, 6)))
    replies = rig.turn(release(1, b"k"), acquire(6, b"free"), acquire(7, b"k", 2))
    assert replies[6:] == [("B", 6), ("B", 7)]


def test_many_holders_come_and_go_in_any_order(table: Table) -> None:
    """REQ-SHARE-ALONE, REQ-SHARE-SMALLEST, REQ-SHARE-RESENT"""
    rig, draw = FrameRig(table), Random(1)
    limits = {token: draw.randrange(1_300, 1_400) for token in range(1, 1_300)}
    rig.turn(*(acquire(token, b"k", limit) for token, limit in limits.items()))
    for token in draw.sample(sorted(limits), len(limits)):
        record = table.key(b"k")
        assert record is not None
        assert (record.holders, record.limit) == (len(limits), min(limits.values()))
        page = [(ticket.token, ticket.limit) for ticket in table.holders(b"k", token, 2)]
        assert page == [item for item in limits.items() if item[0] > token][:2]
        assert table.ticket(b"k", token) is not None
        replies = rig.turn(acquire(token, b"k", 2), release(token, b"k"), release(token, b"k"))
        assert replies == [("A", token, token, 0), ("R", 0), ("N", 0)]
        assert table.ticket(b"k", token) is None
        del limits[token]
    assert table.key(b"k") is None


def test_inspect_requests_count_towards_the_budget_of_a_turn() -> None:
    rig = FrameRig(PythonTable(1))
    turns = [rig.turn(*(frame("Q", number, b"k") for number in range(100))), *rig.later_turns()]
    assert max(map(len, turns)) <= WORK_MAX // 16
    assert [reply[1] for turn in turns for reply in turn] == list(range(100))


@pytest.mark.parametrize(
    ("prefix", "shown"),
    [(b"team 1/", b"team 1/"), ("é\n".encode(), b"%C3%A9%0A"), (b"x" * 128, b"x" * 82)],
)
def test_forbidden_shows_the_prefix(table: Table, prefix: bytes, shown: bytes) -> None:
    """REQ-ACCESS-TEXT"""
    rig = FrameRig(table, prefix=prefix)
    rig.inbox.feed(1, acquire(7, prefix[:-1]))
    ((_, reply),) = rig.inbox.turn(0)[0]
    assert reply[3:] == u64(7) + b"\x0bthis secret may use only keys that begin with " + shown
    assert rig.turn(acquire(8, prefix)) == [("A", 8, 1, 0)]
    assert table.counts().forbidden == 1


@pytest.mark.parametrize("request_", [acquire(1, b"k", 2), frame("Q", 1, b"k")], ids=["M", "Q"])
class TestNewRequests:
    def test_are_invalid_on_a_version_4_connection(self, table: Table, request_: bytes) -> None:
        """REQ-HELLO-OLDER"""
        assert FrameRig(table, protocol=4).inbox.feed(1, request_[:1]) == (b"", request_[:1])
        assert table.read_run(TableLink(0, 1, b"a client", protocol=4), request_) is None

    def test_are_invalid_in_a_log_of_version_1(self, table: Table, request_: bytes) -> None:
        link = TableLink(1, 1, b"a client", protocol=5, label=b"a label")
        table.begin_term(Term(1, Limits()), 0)
        assert table.read_run(link, request_) is None
        old, image = batches.connect(link, 1), b"".join(table.pieces())
        for runs in ([batches.connect(link, 2)], [old, batches.frames(link, request_, [])]):
            with pytest.raises(ValueError, match="read"):
                table.apply_batch(batches.encode(runs), 1, 0, None, None)
        assert b"".join(table.pieces()) == image


def test_a_prefix_is_never_left_out_of_the_log() -> None:
    with pytest.raises(ValueError, match="a prefix needs table version 2"):
        batches.connect(TableLink(1, 1, b"a client", prefix=b"team/"), 1)


def test_the_version_only_rises_and_decides_on_the_image(table: Table) -> None:
    for number, (version, expected) in enumerate([(1, 1), (2, 2), (1, 2)], 1):
        table.begin_term(Term(number, Limits(), table_version=version), 0)
        image = b"".join(table.pieces())
        assert (table.version, image[0], type(table).load(image).version) == (expected,) * 3
    with pytest.raises(ValueError, match=r"must be at most 2 \(got 3\)"):
        table.begin_term(Term(9, Limits(), table_version=3), 0)
