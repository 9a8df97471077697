"""Tests that all nodes decode log entry payloads identically and reject corrupt ones."""

from random import Random
from struct import pack

import pytest
from ticketing_server.cluster import entries
from ticketing_server.cluster.entries import BYTES_MAX
from ticketing_server.cluster.replica import STAMP_END, Replica
from ticketing_server.cluster.turn_queue import TurnQueue
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import wire
from ticketing_server.protocol.commands import RELEASE_KEYS
from ticketing_server.protocol.limits import Limits
from ticketing_server.protocol.wire import Command
from ticketing_server.raft.messages import BATCH, FOUND, NOOP, Entry, HardState
from ticketing_server.raft.saves import Save
from ticketing_server.table import batches
from ticketing_server.table.batches import Run, TurnRun
from ticketing_server.table.interface import WORK_MAX
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.table import PythonTable
from ticketing_server.table.python.work import fit_to_budget
from ticketing_sim.program import Program
from ticketing_spec.codec import encode

from tests.cluster.marks import starts_no_node
from tests.cluster.node_network import SECOND
from tests.cluster.peer_messages import LeaderLog
from tests.cluster.scripted_host import ScriptedHost
from tests.dispatcher.dispatcher_driver import SPEC

TERM = 3


def acquire(number: int, key: bytes = b"k", wait_ms: int = 0) -> bytes:
    fields = {"request_id": number, "wait_ms": wait_ms, "lease_ms": 60_000, "key": key}
    return encode(SPEC, "client", "acquire", fields)


def ping(number: int) -> bytes:
    return encode(SPEC, "client", "ping", {"echo": number})


def frames(link: TableLink, data: bytes) -> TurnRun:
    commands, used, bad = wire.split(data, [])
    assert used == len(data)
    assert bad is None
    return batches.frames(link, data, commands)


def comparable(runs: list[Run]) -> list[tuple[int, bytes, bool, list[Command]]]:
    return [(link.number, link.client, link.leaves, list(commands)) for link, commands in runs]


def version_3_commands(number: int, *keys: bytes) -> list[Command]:
    request_id, token = number.to_bytes(8, "big"), bytes(8)
    return [
        (wire.ACQUIRE, request_id, token, keys[0]),
        (wire.ACQUIRE_SET, request_id, token, tuple(keys)),
        (RELEASE_KEYS, request_id, token, tuple(keys)),
        (RELEASE_KEYS, request_id, token, keys[:1]),
    ]


@starts_no_node
def test_every_kind_of_run_survives_encoding_and_decoding() -> None:
    """The leader applies the original runs, and its followers apply the decoded ones."""
    new, old = (
        TableLink(term=TERM, number=7, client=b"client 7"),
        TableLink(TERM, 1 << 40, b"client 8", leaves=True),
    )
    set_fields = {"request_id": 5, "wait_ms": 1, "lease_ms": 2, "keys": [b"a", b"b"]}
    turn = [
        batches.connect(new),
        frames(new, acquire(1) + ping(3) + encode(SPEC, "client", "acquire_set", set_fields)),
        batches.commands_of_version_3(old, version_3_commands(9, b"a", b"x" * 128)),
        batches.force_release(b"token 12", b"a key"),
        frames(new, acquire(2)),
        batches.detach(old),
        batches.detach(new),
    ]
    payload = batches.encode(turn)
    runs = batches.decode(payload, TERM, {old.number: old})
    assert comparable(runs) == comparable([(run.link, run.commands) for run in turn])
    assert runs[0][0] is runs[1][0]
    assert runs[2][0] is old
    assert runs[0][0].term == TERM


@starts_no_node
def test_runs_of_an_unknown_connection_are_skipped() -> None:
    gone = TableLink(term=TERM, number=7, client=b"client 7")
    payload = batches.encode([frames(gone, acquire(1)), batches.detach(gone)])
    assert batches.decode(payload, TERM, {}) == []


@starts_no_node
def test_a_truncated_or_unknown_run_is_refused() -> None:
    link = TableLink(term=TERM, number=7, client=b"client 7")
    runs = [batches.connect(link), frames(link, acquire(1)), batches.detach(link)]
    payload = batches.encode(runs)
    ends = [0]
    for run in runs:
        ends.append(ends[-1] + batches.RUN_BYTES + len(run.body))
    for size in range(len(payload)):
        if size not in ends:
            with pytest.raises(ValueError, match="run"):
                batches.decode(payload[:size], TERM, {})
    with pytest.raises(ValueError, match="kind of run: 9"):
        batches.decode(batches.encode([TurnRun(link, 9, b"", [])]), TERM, {7: link})
    broken = TurnRun(link, batches.FRAMES, acquire(1)[:-1], [])
    with pytest.raises(ValueError, match="frames"):
        batches.decode(batches.encode([broken]), TERM, {7: link})
    with pytest.raises(ValueError, match="version 3"):
        batches.decode_commands(batches.encode_commands([(wire.CANCEL, b"i" * 8, b"w" * 8, b"k")]))


@starts_no_node
def test_a_run_after_its_connections_detach_is_refused() -> None:
    link = TableLink(term=TERM, number=1, client=b"client 1")
    late = frames(link, acquire(1))
    for begun in ([], [batches.connect(link)]):
        payload = batches.encode([*begun, batches.detach(link), late])
        with pytest.raises(ValueError, match="connection 1 continues after it has ended"):
            batches.decode(payload, TERM, {} if begun else {1: link})


@starts_no_node
@pytest.mark.parametrize("requests", [1, 2, 3])
def test_a_run_is_split_only_between_requests(requests: int) -> None:
    link = TableLink(term=TERM, number=7, client=b"client 7")
    data = ping(1) + acquire(1) + ping(2) + ping(3) + acquire(2, b"longer") + acquire(3)
    run = frames(link, data + acquire(4) + ping(9))
    head, tail = batches.cut(run, requests)
    assert head.commands + tail.commands == run.commands
    assert len(head.commands) == requests
    assert head.body + tail.body == run.body
    for part in (head, tail):
        assert wire.split(part.body, []).commands == part.commands
    rewritten = batches.commands_of_version_3(link, version_3_commands(1, b"a", b"b"))
    head, tail = batches.cut(rewritten, requests)
    assert batches.decode_commands(head.body) == rewritten.commands[:requests]
    assert batches.decode_commands(tail.body) == rewritten.commands[requests:]


@starts_no_node
def test_the_queue_fills_each_entry_up_to_the_work_limit_and_keeps_the_order() -> None:
    """An entry is applied in one turn, so a larger one could delay heartbeats."""
    queue = TurnQueue()
    table = PythonTable(1)
    link = TableLink(term=TERM, number=7, client=b"client 7")
    sent: list[Command] = []
    number = 0
    for count in (100, 300, 5000, 1, 409):
        data = b"".join(acquire(number + place) for place in range(count))
        number += count
        queue.add(frames(link, data))
        sent += wire.split(data, []).commands
    assert queue.is_full
    assert queue.requests == len(sent)
    got: list[Command] = []
    while queue:
        runs, work = queue.take(table)
        taken = [command for run in runs for command in run.commands]
        assert work == len(taken) <= WORK_MAX
        assert work == WORK_MAX or not queue
        got += taken
    assert got == sent
    assert (queue.requests, queue.size) == (0, 0)
    assert not queue.is_full


@starts_no_node
def test_a_quiet_client_is_in_the_next_entry_however_much_a_busy_one_sent() -> None:
    """A quiet client's request joins the next log entry even if another client is busy.

    Each client's requests stay in order, even if they arrived over two connections.
    """
    queue = TurnQueue()
    old, new = (
        TableLink(term=TERM, number=7, client=b"client 7"),
        TableLink(term=TERM, number=9, client=b"client 7"),
    )
    quiet = TableLink(term=TERM, number=8, client=b"client 8")
    queue.add(frames(old, b"".join(acquire(number) for number in range(3000))))
    queue.add(batches.detach(old))
    queue.add(batches.connect(new))
    queue.add(frames(new, acquire(3000)))
    queue.add(frames(quiet, acquire(1)))
    table = PythonTable(1)
    taken = [queue.take(table)[0]]
    assert quiet in [run.link for run in taken[0]]
    while queue:
        taken.append(queue.take(table)[0])
    of_busy = [run for runs in taken for run in runs if run.link is not quiet]
    kinds = [run.kind for run in of_busy if run.link is old and run.kind != batches.FRAMES]
    assert kinds == [batches.DETACH]
    assert [run.kind for run in of_busy[-3:]] == [batches.DETACH, batches.CONNECT, batches.FRAMES]
    ids = [int.from_bytes(c[1], "big") for r in of_busy if not r.kind for c in r.commands]
    assert ids == list(range(3001))


@starts_no_node
@pytest.mark.parametrize(("attackers", "entries_max"), [(1, 1), (10, 3)])
def test_requests_that_each_fill_an_entry_do_not_starve_a_quiet_client(
    attackers: int, entries_max: int
) -> None:
    queue, table = TurnQueue(), PythonTable(1)
    operand = pack(">II", 0xFFFFFFFF, 60_000)
    sets = [(b"k", *(b"l%02d%02d" % (n, place) for place in range(15))) for n in range(16)]
    links = [TableLink(term=0, number=number, client=b"client%2d" % number) for number in range(11)]
    for link in links:
        table.apply(
            SECOND, [(link, [(wire.ACQUIRE_SET, bytes(8), operand, keys) for keys in sets])]
        )
    for link in links[1 : 1 + attackers]:
        cancels = frames(link, (pack(">BH", wire.CANCEL, 17) + bytes(16) + b"k") * 100)
        assert fit_to_budget(table, link, cancels.commands, budget=1)[1] > WORK_MAX
        queue.add(cancels)
    quiet = TableLink(term=0, number=99, client=b"client99")
    queue.add(frames(quiet, acquire(1)))
    assert quiet in [run.link for _ in range(entries_max) for run in queue.take(table)[0]]


@starts_no_node
@pytest.mark.parametrize(("sets", "taken"), [(6, 6), (40, 27)])
def test_few_requests_are_still_limited_by_their_cost(sets: int, taken: int) -> None:
    queue, keys = TurnQueue(), [b"%02d" % key for key in range(16)]
    fields = {"request_id": 1, "wait_ms": 0, "lease_ms": 60_000, "keys": keys}
    frame = encode(SPEC, "client", "acquire_set", fields)
    for number in range(sets):
        queue.add(frames(TableLink(TERM, number, b"client%2d" % number), frame))
    runs, work = queue.take(PythonTable(1))
    assert (len(runs), work, queue.requests) == (taken, 19 * taken, sets - taken)


@starts_no_node
def test_the_cost_of_a_request_depends_on_the_table() -> None:
    """A request's estimated cost depends on the lock table's state.

    A release or cancel frame is small, but it may free many keys, and each of those keys may
    unblock a multi-key request.
    """
    table = PythonTable(1)
    link = TableLink(term=0, number=7, client=b"client 7")
    operand = pack(">II", 0xFFFFFFFF, 60_000)
    keys = tuple(b"%02d" % number for number in range(16))

    def ask(number: int, *wanted: bytes) -> Command:
        return (wire.ACQUIRE_SET, number.to_bytes(8, "big"), operand, wanted)

    waiting = [ask(2 + n, key, *(key + other for other in keys[1:])) for n, key in enumerate(keys)]
    table.apply(SECOND, [(link, [ask(1, *keys), *waiting])])
    ticket = table.ticket_of(keys[0])
    assert ticket is not None
    release: Command = (wire.RELEASE, bytes(8), ticket.token, keys[0])
    cancel: Command = (wire.CANCEL, bytes(8), waiting[0][1], keys[0])
    assert fit_to_budget(table, link, [release, cancel], budget=9_999) == (2, 1 + 16 * 17 + 1 + 16)
    assert fit_to_budget(table, link, [release, cancel], budget=99) == (1, 1 + 16 * 17)
    assert fit_to_budget(table, link, [ask(99, *keys)] * 9, budget=33) == (2, 38)


@starts_no_node
def test_a_run_above_the_size_limit_gets_an_entry_of_its_own() -> None:
    queue = TurnQueue()
    table = PythonTable(1)
    link = TableLink(term=TERM, number=7, client=b"client 7")
    large = TurnRun(link, batches.FRAMES, bytes(BYTES_MAX + 1), [], 0)
    queue.add(large)
    queue.add(large)
    queue.add(batches.detach(link))
    assert [len(queue.take(table)[0]) for _ in range(3)] == [1, 1, 1]
    assert not queue


@starts_no_node
def test_a_noop_carries_the_terms_limits_grace_token_floor_and_version() -> None:
    """REQ-LEAD-AGREE: nodes that used their own settings would build different tables."""
    limits = Limits(waiters_per_key=1, waiters=2, held_keys=3, max_lease_ms=4, reattach_grace_ms=5)
    noop = entries.decode_noop(entries.encode_noop(limits, failover_grace_ms=6, token_floor=7), 8)
    term = noop.term
    assert (term.number, term.failover_grace_ms, term.token_floor) == (8, 6, 7)
    assert term.limits == limits
    assert noop.table_version == entries.TABLE_VERSION
    largest = entries.decode_noop(
        entries.encode_noop(limits, failover_grace_ms=6, token_floor=1 << 70), 8
    )
    assert largest.term.token_floor == (1 << 64) - 1
    assert (
        entries.decode_noop(
            entries.encode_noop(limits, failover_grace_ms=6, token_floor=-1), 8
        ).term.token_floor
        == 0
    )
    with pytest.raises(ValueError, match="NOOP"):
        entries.decode_noop(b"short", 8)


def noop(index: int, term: int, version: int = entries.TABLE_VERSION) -> Entry:
    return Entry(
        index,
        term,
        NOOP,
        index * SECOND,
        entries.encode_noop(Limits(), failover_grace_ms=5000, token_floor=99, version=version),
    )


@starts_no_node
def test_replicas_are_equal_whether_built_from_runs_payloads_or_images() -> None:
    """Raft needs a deterministic state machine, or a failover would change who holds a key."""
    leader, follower = Replica(), Replica()
    random = Random(5)
    replies: list[tuple[int, bytes]] = []
    links: dict[int, TableLink] = {}
    for index in range(1, 200):
        if index == 1:
            both = [Entry(index=1, term=1, kind=FOUND, stamp=0, payload=b"")]
            cache = None
        elif index % 60 == 2:
            both = [noop(index, 1 + index // 60)]
            cache = None
            links.clear()
        else:
            turn = []
            term = leader.term
            if len(links) < 4:
                links[index] = TableLink(term, index, b"client%2d" % random.randrange(10))
                turn.append(batches.connect(links[index]))
            for link in links.values():
                key = random.choice((b"a", b"b"))
                turn.append(frames(link, acquire(index, key, random.choice((0, 900, 9000)))))
            if random.random() < 0.3:
                number = random.choice(list(links))
                turn.append(batches.detach(links.pop(number)))
            both = [Entry(index, term, BATCH, index * SECOND, batches.encode(turn))]
            cache = turn
        leader.apply(both[0], cache, replies)
        follower.apply(both[0])
        follower.table.forget_events()
        leader.table.forget_events()
        assert leader.checksum == follower.checksum
        if index % 20 == 0:
            assert leader.dump() == follower.dump()
            follower = Replica.load(follower.dump())
    assert replies
    assert all(reply for _, reply in replies)


@starts_no_node
def test_a_replica_refuses_a_gap_a_newer_table_version_and_a_truncated_image() -> None:
    replica = Replica()
    with pytest.raises(ValueError, match="follow"):
        replica.apply(noop(index=2, term=1))
    with pytest.raises(ValueError, match="version"):
        replica.apply(noop(index=1, term=1, version=entries.TABLE_VERSION + 1))
    with pytest.raises(ValueError, match="image"):
        Replica.load(b"short")


@starts_no_node
def test_different_replies_give_different_checksums() -> None:
    """Otherwise, comparing checksums couldn't reveal replicas that have granted different keys."""
    sums = set()
    for key in (b"a", b"b"):
        replica = Replica()
        replica.apply(noop(index=1, term=1))
        one, two = (
            TableLink(term=1, number=1, client=b"client 1"),
            TableLink(term=1, number=2, client=b"client 2"),
        )
        turn = [batches.connect(one), batches.connect(two)]
        turn += [frames(one, acquire(1, b"a")), frames(two, acquire(1, key))]
        replica.apply(
            Entry(index=2, term=1, kind=BATCH, stamp=2 * SECOND, payload=batches.encode(turn))
        )
        sums.add(replica.checksum)
    assert len(sums) == 2


@starts_no_node
def test_clients_cannot_send_the_logs_internal_commands() -> None:
    for op in (RELEASE_KEYS, 1, 2, 4):
        assert op not in wire.BOUNDS
    assert c.OP_PING in wire.BOUNDS


@pytest.mark.parametrize(
    ("stamp", "grace_ms"), [(STAMP_END, 0), (0, 1 << 32)], ids=["time", "failover grace"]
)
def test_a_replay_refuses_a_time_or_grace_that_is_out_of_range(
    node_kind: Program, stamp: int, grace_ms: int
) -> None:
    """The deadlines that are computed from them could overflow."""
    payload = entries.encode_noop(Limits(), failover_grace_ms=grace_ms, token_floor=1)
    bad = Entry(index=3, term=3, kind=NOOP, stamp=stamp, payload=payload)
    host = ScriptedHost(node_kind, log=LeaderLog().entries)
    host.store.write([Save(number=1, hard_state=HardState(term=3), snapshot=None, entries=(bad,))])
    host.node.rebuild_snapshot(index=2)
    with pytest.raises(ValueError, match=r"must be|no snapshot of entry 3"):
        host.node.rebuild_snapshot(index=3)
