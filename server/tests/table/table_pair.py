"""Runs the same commands on real lock tables and the model, and compares the results."""

from collections.abc import Sequence
from dataclasses import replace
from struct import pack, unpack_from

from ticketing_server.protocol.commands import (
    CONNECT_COMMAND,
    DISCONNECT_COMMAND,
    INTERNAL,
    encode_commands,
)
from ticketing_server.protocol.limits import Limits, Term
from ticketing_server.protocol.wire import INSPECT, Command
from ticketing_server.table.link import TableLink
from ticketing_server.table.python import expiry, grants
from ticketing_server.table.python.image import dump
from ticketing_server.table.python.queues import ENDED
from ticketing_server.table.python.table import PythonTable
from ticketing_spec.locking import replies as named
from ticketing_spec.locking.commands import Model
from ticketing_spec.locking.state import MS, Connection, Owner, Ticket, Waiter

CLIENTS = (1, 2, 3, 4)
VERSION_3_CLIENT = 4
MAX_LEASE_MS = 5_000
FIRST_TOKEN = 1 << 40
OPERATOR = "operator"
DEFAULT_WORK = expiry.WORK_PER_TURN
DEFAULT_GRANTS = (grants.GRANTS_PER_STEP, grants.FURTHER_GRANTS_PER_TURN)
REPLIES = {
    "A": named.Granted,
    "T": named.TimedOut,
    "B": named.Overloaded,
    "R": named.Released,
    "N": named.NotHeld,
    "other keys": named.OtherKeys,
    "X": named.Extended,
    "C": named.Cancelled,
    "Q": named.Holders,
    "E": named.Error,
    "D": named.Dropped,
}


def u64(number: int) -> bytes:
    return number.to_bytes(8, "big")


def number_of(data: bytes) -> int:
    return int.from_bytes(data, "big")


def pick_of[T](items: Sequence[T], pick: int) -> T:
    return items[pick % len(items)]


def encoded(command: Command) -> bytes:
    """Return a request as it appears in a log entry."""
    op, request_id, _, key = command
    if op == INSPECT:
        return pack(">BH8s", op, 8 + len(key), request_id) + key
    return encode_commands([command])


def read_holders(data: bytes) -> list[tuple[object, ...]]:
    holders: list[tuple[object, ...]] = []
    while data:
        *fields, length = unpack_from(">QHIB", data)
        holders.append((*fields, data[15 : 15 + length]))
        data = data[15 + length :]
    return holders


def read_replies(data: bytes) -> list[tuple[object, ...]]:
    """Decode the table's output for one connection into tuples of the op and the fields."""
    replies: list[tuple[object, ...]] = []
    at = 0
    while at < len(data):
        op, length = data[at], data[at + 1] << 8 | data[at + 2]
        body, at = data[at + 3 : at + 3 + length], at + 3 + length
        assert len(body) == length
        name, request_id = chr(op), number_of(body[:8])
        if name == "A":
            replies.append((name, request_id, number_of(body[8:16]), number_of(body[16:])))
        elif name == "X":
            replies.append((name, request_id, number_of(body[8:])))
        elif name == "Q":
            replies.append((name, *unpack_from(">QIII", body), read_holders(body[20:])))
        elif name in "DE":
            replies.append((name, request_id, body[8]))
        else:
            replies.append(("other keys" if op == 1 else name, request_id))
    return replies


def read_named_replies(data: bytes) -> list[object]:
    """Decode the table's output for one connection into the model's replies."""
    return [REPLIES[str(op)](*fields) for op, *fields in read_replies(data)]


class Side:
    """A lock table under test, together with its connections.

    Each connection has a name of the form `<term>.<number>.<client>`.
    """

    def __init__(self, table: PythonTable) -> None:
        self.table = table
        self.links: dict[str, TableLink] = {}
        for link in table.connections.values():
            self.links[self.name_of(link)] = link

    @staticmethod
    def name_of(link: TableLink) -> str:
        return f"{link.term}.{link.number}.{number_of(link.client)}"

    def link(self, name: str, label: bytes = b"", prefix: bytes = b"") -> TableLink:
        """Return the named connection, creating it if necessary."""
        if name not in self.links:
            term, number, client = (0, 0, 0) if name == OPERATOR else map(int, name.split("."))
            leaves = client == VERSION_3_CLIENT
            self.links[name] = TableLink(
                term, number, u64(client), leaves=leaves, label=label, prefix=prefix
            )
        return self.links[name]

    def take_replies(self) -> dict[str, list[object]]:
        replies = {}
        for name, link in self.links.items():
            if link.out:
                replies[name] = read_named_replies(b"".join(link.out))
            link.out.clear()
            link.dirty = False
        self.table.dirty.clear()
        return replies


class TablePair:
    """One or more identical lock tables, the model, and their pending commands."""

    grants = DEFAULT_GRANTS
    """The most grants of a key in a step, and the most further grants in a turn."""
    next_version = 1
    """The table version of the next term."""

    def start(
        self,
        *,
        limits: Limits,
        commands_per_turn: int = 1,
        start: int = 0,
        term: int = 0,
        work: int = DEFAULT_WORK,
    ) -> None:
        self.now = start
        self.commands_per_turn = commands_per_turn
        expiry.WORK_PER_TURN = work
        grants.GRANTS_PER_STEP, grants.FURTHER_GRANTS_PER_TURN = self.grants
        self.model = Model(next_token=FIRST_TOKEN, work_per_turn=work)
        self.model.grants_per_step, self.model.further_grants_per_turn = self.grants
        if limits.restart_grace_ms:
            self.model.paused_until = start + limits.restart_grace_ms * MS
        self.set_limits(limits)
        table = PythonTable(FIRST_TOKEN)
        if term:
            table.begin_term(Term(term, limits), start)
            self.model.begin_term(5_000, 0, start)
        else:
            table.configure(limits, start)
        self.sides = [Side(table)]
        self.term = term
        self.connected = 0
        self.present: dict[int, str] = {}
        self.hellos: dict[str, tuple[bytes, bytes]] = {}
        self.older: list[str] = []
        """Connections opened in earlier terms. The table may still receive their disconnects."""
        self.runs: list[tuple[str, list[Command]]] = []
        self.steps: list[tuple[str, str, tuple[object, ...]]] = []
        """For each pending command: the model's method, the connection, and the arguments."""
        self.tokens: list[int] = []
        for client in CLIENTS:
            self.connect(client)
        self.end_turn(start)

    def set_limits(self, limits: Limits) -> None:
        self.limits, model = limits, self.model
        model.max_waiters_per_key, model.max_waiters = limits.waiters_per_key, limits.waiters
        model.max_held_keys, model.max_lease_ms = limits.held_keys, limits.max_lease_ms
        model.reattach_grace_ms = limits.reattach_grace_ms

    def stop(self) -> None:
        expiry.WORK_PER_TURN = DEFAULT_WORK
        grants.GRANTS_PER_STEP, grants.FURTHER_GRANTS_PER_TURN = DEFAULT_GRANTS

    @property
    def table(self) -> PythonTable:
        return self.sides[-1].table

    # Building a batch of commands

    def add(self, name: str, command: Command, method: str, *arguments: object) -> None:
        """Add a command to the pending batch.

        It is grouped with the previous command if both could have arrived in a single socket read.
        """
        last, commands = self.runs[-1] if self.runs else ("", [])
        if last == name and commands[-1][0] not in INTERNAL and command[0] not in INTERNAL:
            commands.append(command)
        else:
            self.runs.append((name, [command]))
        self.steps.append((method, name, arguments))

    def connect(self, client: int) -> None:
        name = f"{self.term}.{self.connected}.{client}"
        self.connected += 1
        self.present[client] = name
        self.hellos[name] = self.label_and_prefix(name, client)
        self.add(name, CONNECT_COMMAND, "connect")

    def label_and_prefix(self, name: str, client: int) -> tuple[bytes, bytes]:
        return b"", b""

    def link(self, side: Side, name: str) -> TableLink:
        return side.link(name, *self.hellos.get(name, ()))

    def connection(self, name: str) -> Connection:
        term, number, client = map(int, name.split("."))
        is_version_3 = client == VERSION_3_CLIENT
        return Connection(term, number, client, is_version_3, *self.hellos[name])

    def disconnect(self, client: int) -> None:
        name = self.present.pop(client)
        self.add(name, DISCONNECT_COMMAND, "disconnect")

    # Applying batches, changing terms and reloading tables

    def apply(self, now: int) -> None:
        for side in self.sides:
            side.table.apply(now, [(self.link(side, name), sent) for name, sent in self.runs])

    def end_turn(self, now: int) -> None:
        wake_at = self.table.wake_at()
        if next_due := self.model.deadlines():
            assert wake_at <= next_due[0].at
        if self.model.scan_below or self.model.pending:
            assert wake_at <= self.now
        self.now = now
        self.apply(now)
        self.model.advance(now)
        for method, name, arguments in self.steps:
            sender = () if name == OPERATOR else (self.connection(name),)
            timed = () if method == "connect" else (now,)
            getattr(self.model, method)(*sender, *arguments, *timed)
        self.runs, self.steps = [], []
        self.compare_replies()
        assert len({dump(side.table) for side in self.sides}) == 1

    def begin_term(
        self, limits: Limits, failover_grace_ms: int, token_floor: int, now: int
    ) -> None:
        """Begin the next term, with no clients connected."""
        self.end_turn(self.now)
        self.now = now
        self.term += 1
        self.set_limits(limits)
        for side in self.sides:
            term = Term(self.term, limits, failover_grace_ms, token_floor, self.next_version)
            side.table.begin_term(term, now)
        self.model.begin_term(failover_grace_ms, token_floor, now)
        self.older += self.present.values()
        self.present.clear()
        self.connected = 0

    def reload(self, *, keeps_old: bool) -> None:
        """Dump and reload the table. The copy replaces the original unless `keeps_old` is set."""
        image = dump(self.table)
        loaded = PythonTable.load(image)
        assert dump(loaded) == image
        self.sides = [*self.sides[-1:], Side(loaded)] if keeps_old else [Side(loaded)]

    def compare_replies(self) -> None:
        expected: dict[str, list[object]] = {}
        for to, reply in self.model.replies:
            assert to.term == self.term, "a reply to a link of an earlier term"
            expected.setdefault(f"{to.term}.{to.number}.{to.client}", []).append(reply)
            if isinstance(reply, named.Granted) and reply.token not in self.tokens:
                assert reply.token > max(self.tokens, default=0)
                self.tokens.append(reply.token)
        for side in self.sides:
            assert side.take_replies() == expected
        self.model.replies.clear()

    # Invariants

    def check_state(self) -> None:
        for side in self.sides:
            self._check_tickets(side.table)
            self._check_waiters(side.table)
            self._check_counts(side.table)
            assert list(side.table.pending) == self.model.pending
        if not self.model.scan_below:
            eligible = filter(self.model.can_be_granted, self.model.waiters)
            assert all(waiter.keys[0] in self.model.pending for waiter in eligible)
        joined = [waiter.joined for waiter in self.model.waiters]
        assert joined == sorted(joined)

    def _check_tickets(self, table: PythonTable) -> None:
        tickets = sorted(table.all_tickets(), key=lambda ticket: ticket.token)
        assert table.oldest_began_ns() == (tickets[0].lease.began_ns if tickets else None)
        found = [
            Ticket(
                token=number_of(ticket.token),
                owner=Owner(number_of(ticket.owner), number_of(ticket.request_id), ticket.keys),
                limit=ticket.limit,
                began=ticket.lease.began_ns,
                ends=ticket.lease.ends_ns,
                client=number_of(ticket.client),
            )
            for ticket in tickets
        ]
        assert found == self.model.tickets
        for ticket, expected in zip(tickets, self.model.tickets, strict=True):
            assert ticket.lease.bucket[ticket.token] is ticket
            assert table.lease_end(ticket) == self.model.lease_end(expected)
        assert table.next_token == self.model.next_token

    def _check_waiters(self, table: PythonTable) -> None:
        found = []
        for waiter in table.line:
            link, connection, state = waiter.link, None, "detached"
            if link is not None:
                connection = Connection(link.term, link.number, number_of(link.client), link.leaves)
                state = "attached"
            found.append(
                Waiter(
                    joined=waiter.joined,
                    owner=Owner(
                        number_of(waiter.client), number_of(waiter.request_id), waiter.keys
                    ),
                    limit=waiter.limit,
                    lease_ms=waiter.lease_ms,
                    connection=connection,
                    arrived=waiter.arrived_ns,
                    wait_ends=waiter.wait_end_ns if waiter.wait_bucket is not None else None,
                    grace_ends=waiter.grace_end_ns if waiter.grace_bucket is not None else None,
                    state="held_back" if table.is_held_back(waiter) else state,
                    is_closing=link is not None and link.term == ENDED,
                )
            )
        assert found == [
            replace(w, connection=replace(w.connection, term=ENDED)) if w.is_closing else w
            for w in self.model.waiters
        ]
        assert found == sorted(found, key=lambda waiter: waiter.joined)
        lengths = [sum(key in waiter.keys for waiter in found) for key in table.queues]
        assert table.queue_lengths.longest == max(lengths, default=0)
        known = {id(waiter) for owner in table.waiting.values() for waiter in owner}
        assert known == {id(waiter) for waiter in table.line}
        for waiter in table.line:
            if waiter.link is not None:
                assert waiter.link.waiters[waiter.joined] is waiter

    def _check_counts(self, table: PythonTable) -> None:
        model = self.model
        assert table.tickets == len(model.tickets)
        assert table.held_keys == sum(len(ticket.keys) for ticket in model.tickets)
        shared = [ticket.keys for ticket in model.tickets if ticket.limit > 1]
        assert (table.shared_tickets, table.shared_keys) == (len(shared), len(set(shared)))
        states = [waiter.state for waiter in model.waiters]
        for state in ("attached", "held_back", "detached"):
            assert getattr(table, state) == states.count(state)
        assert set(table.held) == {key for ticket in model.tickets for key in ticket.keys}
        assert set(table.queues) == {key for waiter in model.waiters for key in waiter.keys}
        connecting = {name for method, name, _ in self.steps if method == "connect"}
        ending = {name for method, name, _ in self.steps if method == "disconnect"} - set(
            self.older
        )
        known = {Side.name_of(link) for link in table.connections.values()}
        assert known == (set(self.present.values()) | ending) - connecting
