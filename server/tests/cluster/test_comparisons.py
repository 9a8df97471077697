"""Tests when replicas are compared, and that the replies behind their checksums are frozen."""

from typing import NamedTuple

import pytest
from ticketing_server.cluster.comparisons import Comparisons
from ticketing_server.cluster.entries import encode_noop
from ticketing_server.cluster.replica import Replica
from ticketing_server.protocol.limits import SHARING_VERSION, TABLE_VERSION, Limits
from ticketing_server.raft.messages import BATCH, NOOP, AppendReply, Entry
from ticketing_server.table import batches
from ticketing_server.table.link import TableLink
from ticketing_sim.program import Program
from ticketing_spec.codec import encode

from tests.cluster.marks import starts_no_node
from tests.cluster.node_network import SECOND, TABLES, founded
from tests.dispatcher.dispatcher_driver import SPEC

RELEASED_CHECKSUMS = {1: "a19eb8c5b0d21e471d223462889ba42a", 2: "3af25c67614bd8c059f2ed12a4b6cc86"}
"""What 1.0.0 computes for `every_reply`, by table version. Never change one of these.

A node that worded a reply differently would differ from its older peers for good.
"""


@starts_no_node
def test_a_node_that_is_always_behind_compares_the_oldest_report() -> None:
    """FORMATS.md, "Comparing replicas": if newer reports replaced it, none would be compared."""
    comparisons, replica = Comparisons(), Replica()
    for index in range(9):
        comparisons.reported(slot=1, index=index + 3, checksum=replica.checksum, replica=replica)
        comparisons.reported(slot=2, index=index + 3, checksum=b"another checksum", replica=replica)
        replica.index += 1
        comparisons.check(replica)
    assert (comparisons.same, comparisons.different) == ({1: 3}, {2: 3})


@starts_no_node
def test_a_report_that_a_snapshot_has_passed_is_dropped() -> None:
    """Checksums of different entries always differ, so a comparison would be a false alarm."""
    comparisons, replica = Comparisons(), Replica()
    comparisons.reported(slot=1, index=5, checksum=b"another checksum", replica=replica)
    replica.index = 6
    comparisons.check(replica)
    assert (comparisons.awaited, comparisons.same, comparisons.different) == ({}, {}, {})


def test_a_report_is_dropped_when_its_peer_disconnects(node_kind: Program) -> None:
    """Otherwise, the slot's next node would be blamed for the report."""
    network = founded(node_kind)
    leader = network.leader()
    gone, connected = leader.followers()
    for peer in (gone, connected):
        leader.node.peer_applied(peer.slot, leader.node.replica.index + 1, b"another checksum")
    network.crash(gone)
    leader.welcome()
    network.run(SECOND)
    assert leader.node.comparisons.different == {connected.slot: 1}


class ReplyCase(NamedTuple):
    entries_ahead: int
    terms_ahead: int = 0
    accepted: bool = True
    differences: int = 0


REPLIES = {
    "beyond the log": ReplyCase(entries_ahead=1, differences=1),
    "end of the log": ReplyCase(entries_ahead=0),
    "earlier term": ReplyCase(entries_ahead=1, terms_ahead=-1),
    "later term": ReplyCase(entries_ahead=1, terms_ahead=1),
    "rejected": ReplyCase(entries_ahead=1, accepted=False),
}


@pytest.mark.parametrize("case", REPLIES.values(), ids=REPLIES)
def test_a_leader_counts_an_accepted_index_beyond_its_log_as_a_difference(
    node_kind: Program, case: ReplyCase
) -> None:
    """FORMATS.md, "Comparing replicas": such a reply proves that committed entries were lost."""
    network = founded(node_kind)
    leader = network.leader()
    follower = leader.followers()[0]
    reply = AppendReply(
        sender=follower.node_id,
        to=leader.node_id,
        term=leader.node.raft.term + case.terms_ahead,
        accepted=case.accepted,
        index=leader.node.raft.log.last_index + case.entries_ahead,
        hint_index=0,
        hint_term=0,
        round=0,
    )
    leader.node.step(reply, network.now)
    network.run(SECOND)
    assert leader.node.comparisons.different[follower.slot] == case.differences
    assert not any(host.stop for host in network.hosts)


def every_reply(replica: Replica, version: int) -> list[bytes]:
    """Apply a log that causes each of the table's replies and error texts, and return them."""
    limits = Limits(waiters_per_key=1, max_lease_ms=60_000)
    replica.apply(
        Entry(
            index=1,
            term=1,
            kind=NOOP,
            stamp=0,
            payload=encode_noop(limits, failover_grace_ms=0, token_floor=1, version=version),
        )
    )
    link = TableLink(
        term=1,
        number=1,
        client=bytes(range(8)),
        prefix=b"k\xff" if version >= SHARING_VERSION else b"",
    )
    replies = []

    def apply(run: batches.TurnRun) -> None:
        index = replica.index + 1
        replica.apply(
            Entry(
                index=index, term=1, kind=BATCH, stamp=index * SECOND, payload=batches.encode([run])
            ),
            None,
            replies,
        )

    def request(name: str, **fields: object) -> None:
        frame = encode(
            SPEC, "client", name, {"request_id": replica.index, "key": b"k\xff"} | fields
        )
        apply(batches.TurnRun(link, batches.FRAMES, frame, []))

    apply(batches.connect(link, version))
    for wait_ms in (0, 0, 60_000, 60_000):
        request("acquire", wait_ms=wait_ms, lease_ms=60_000)
    request("acquire", wait_ms=0, lease_ms=60_001)
    request("extend", token=1, lease_ms=60_000)
    if version >= SHARING_VERSION:
        request("inspect")
        request("release", token=1, key=b"forbidden")
    request("release", token=1)
    request("release", token=1)
    request("cancel", acquire_id=3)
    apply(batches.force_release((2).to_bytes(8), b"k\xff"))
    return [reply for _, reply in replies]


@starts_no_node
@pytest.mark.parametrize("table", TABLES)
@pytest.mark.parametrize("version", range(1, TABLE_VERSION + 1))
def test_the_replies_of_a_table_version_are_frozen(version: int, table: type) -> None:
    """The checksum covers the replies, so a new wording would make two releases differ."""
    replica = Replica(table)
    replies = every_reply(replica, version)
    assert replica.checksum.hex() == RELEASED_CHECKSUMS[version], replies
