"""Runs the model-based tests to compare the compiled lock table with the model."""

import random
from typing import Any

import pytest
from ticketing_server.protocol.commands import (
    CONNECT,
    DISCONNECT,
    FORCE_RELEASE,
    RELEASE_KEYS,
)
from ticketing_server.protocol.limits import Limits, Term
from ticketing_server.protocol.wire import Command
from ticketing_server.table import batches
from ticketing_server.table.compiled import CompiledTable
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.image import dump

from tests.table.model_machine import SETTINGS, Tables, feed_randomly
from tests.table.sharing_machine import OPERATIONS, SharingTables
from tests.table.table_pair import (
    DEFAULT_GRANTS,
    DEFAULT_WORK,
    FIRST_TOKEN,
    OPERATOR,
    encoded,
    read_named_replies,
)

pytest.importorskip("ticketing_engine", reason="the package ticketing-engine isn't installed")


def run_of(link: TableLink, command: Command) -> batches.TurnRun:
    op, _, operand, tail = command
    if op == CONNECT:
        return batches.connect(link)
    if op == DISCONNECT:
        return batches.detach(link)
    if op == FORCE_RELEASE:
        # A real server uses connection number 0 for operator commands. The model gives that number
        # to a client, so use a different one here to avoid a clash.
        return batches.force_release(operand, tail)._replace(
            link=TableLink(0, 1 << 32, link.client)
        )
    kind = batches.COMMANDS if op == RELEASE_KEYS else batches.FRAMES
    return batches.TurnRun(link, kind, encoded(command), [command])


class WithNative(Tables):
    """Extends the model test so that each batch is also applied to a compiled lock table.

    The test always uses the default budgets, because those of the compiled table can't be changed.
    """

    def start(self, *, limits: Limits, start: int, term: int, work: int, **more: Any) -> None:
        self.native = CompiledTable(FIRST_TOKEN)
        self.grants = DEFAULT_GRANTS
        self.replies: list[tuple[int, bytes]] = []
        if term:
            self.native.begin_term(Term(term, limits), start)
        else:
            self.native.configure(limits, start)
        super().start(limits=limits, start=start, term=term, work=DEFAULT_WORK, **more)

    def end_turn(self, now: int) -> None:
        runs = [
            run_of(self.link(self.sides[-1], name), command)
            for name, commands in self.runs
            for command in commands
            # A log entry can only refer to connections from the same term.
            if name == OPERATOR or name.startswith(f"{self.term}.")
        ]
        self.native.apply_batch(batches.encode(runs), self.term, now, None, self.replies)
        super().end_turn(now)
        assert b"".join(self.native.pieces()) == dump(self.table)

    def compare_replies(self) -> None:
        expected: dict[int, list[object]] = {}
        for connection, reply in self.model.replies:
            expected.setdefault(connection.number, []).append(reply)
        replies, self.replies = self.replies, []
        assert {number: read_named_replies(data) for number, data in replies} == expected
        super().compare_replies()

    def begin_term(
        self, limits: Limits, failover_grace_ms: int, token_floor: int, now: int
    ) -> None:
        super().begin_term(limits, failover_grace_ms, token_floor, now)
        term = Term(self.term, limits, failover_grace_ms, token_floor, self.next_version)
        self.native.begin_term(term, now)

    def reload(self, *, keeps_old: bool) -> None:
        super().reload(keeps_old=keeps_old)
        if not keeps_old:
            self.native = CompiledTable.load(b"".join(self.native.pieces()))


@pytest.mark.parametrize("seed", range(10))
def test_long_random_runs(seed: int) -> None:
    feed_randomly(WithNative(), random.Random(seed))


class SharingWithNative(WithNative, SharingTables):
    """Applies the traffic of the sharing model to a compiled table too."""


@pytest.mark.parametrize("seed", range(3))
def test_long_random_runs_with_sharing(seed: int) -> None:
    feed_randomly(SharingWithNative(seed), random.Random(seed), OPERATIONS)


TestWithNative = WithNative.TestCase
TestWithNative.settings = SETTINGS
