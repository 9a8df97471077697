"""Injects bugs into the lock table to check that the model-based tests catch them.

Each bug is an in-memory edit to one method's source. If the text to replace doesn't occur exactly
once in that method, the edit needs updating.
"""

import inspect
import struct
import sys
import textwrap
from collections.abc import Callable
from typing import Any

import pytest
from ticketing_server.table.deadlines import Deadlines
from ticketing_server.table.python.expiry import TimedTable
from ticketing_server.table.python.grants import GrantingTable
from ticketing_server.table.python.holders import Holders
from ticketing_server.table.python.lock_table import LockTable
from ticketing_server.table.python.queues import Queue
from ticketing_server.table.python.tokens import Tokens
from ticketing_server.table.python.waiters import QueueingTable

from tests.table.grant_rules import FORGOTTEN, OVERTAKEN, TOO_MANY
from tests.table.model_machine import run_randomly
from tests.table.sharing_machine import run_sharing

SEEDS_MAX = 50

BUGS: list[tuple[str, Callable[..., Any], str, str]] = [
    (
        "a newcomer passes a held-back waiter",
        GrantingTable._are_free,
        "self.queues[key].attached",
        "self.queues[key].attached and not self.is_held_back(self.queues[key].first())",
    ),
    (
        "a held-back waiter is granted",
        GrantingTable._can_be_granted,
        "link.term != self.term",
        "link.term > self.term",
    ),
    (
        "one behind a held-back waiter is granted",
        Queue.first,
        "return self.line[0][0] if self.line else None",
        "return max((w for b in self.line for w in b), default=None, key=lambda w: w.link.term)",
    ),
    (
        "a held-back waiter is told that its wait is over",
        GrantingTable._wait_over,
        "waiter.link.term != self.term",
        "waiter.link.term > self.term",
    ),
    (
        "who waits behind one that left while held back is forgotten",
        GrantingTable._wait_over,
        "self._hand_on(waiter.keys, now)",
        "pass",
    ),
    (
        "a held-back waiter that comes back counts twice",
        QueueingTable._mark_detached,
        "self.held_back -= 1",
        "self.attached -= 1",
    ),
    (
        "waiters are held back for the grace of the term before",
        TimedTable.begin_term,
        "self._failover_grace_end = now_ns + term.failover_grace_ms * MS",
        "self._failover_grace_end = self._failover_grace_end"
        " or now_ns + term.failover_grace_ms * MS",
    ),
    (
        "the floor of leases falls",
        TimedTable.begin_term,
        "max(self._leases.floor_ns, self._failover_grace_end)",
        "self._failover_grace_end",
    ),
    (
        "a term leaves the limits as they were",
        TimedTable.begin_term,
        "self._set_limits(term.limits, now_ns)",
        "pass",
    ),
    (
        "drops go to connections of earlier terms",
        TimedTable.begin_term,
        "self.links = {}",
        "pass",
    ),
    (
        "connections survive their term",
        TimedTable.begin_term,
        "self.connections = {}",
        "pass",
    ),
    (
        "a broken clock's token floor is taken",
        TimedTable.begin_term,
        "if term.token_floor < TOKEN_FLOOR_END:",
        "if term.token_floor:",
    ),
    (
        "tokens fall to the floor",
        Tokens.skip_tokens_to,
        "if skipped > 0:",
        "if skipped:",
    ),
    (
        "tokens minted before the floor are still given",
        Tokens.skip_tokens_to,
        "self._tokens.clear()",
        "pass",
    ),
    (
        "the end of an earlier term's connection takes its client's new one away",
        LockTable._disconnect,
        "if link.term != self.term:",
        "if link.term > self.term:",
    ),
    (
        "version 3 waiters detach",
        TimedTable._visit,
        "if link.leaves:",
        "if False:",
    ),
    (
        "who waits behind one that was looked at is forgotten",
        TimedTable._visit,
        "self._hand_on(waiter.keys, now)",
        "pass",
    ),
    (
        "a look at all waiters ends with its first part",
        TimedTable._continue_scan,
        "self._scan_next = waiter.after",
        "self._scan_next = self.line.end",
    ),
    (
        "a waiter that leaves ends the look at all",
        QueueingTable._leave,
        "self._scan_next = waiter.after",
        "self._scan_next = self.line.end",
    ),
    (
        "who is detached already is detached again",
        QueueingTable.is_held_back,
        "waiter.link is not None and waiter.link.term != self.term",
        "waiter.link is None or waiter.link.term != self.term",
    ),
    (
        "what changes during a look at all waiters is forgotten",
        TimedTable._start_scan,
        "self._looks_again = True",
        "pass",
    ),
    (
        "a lease that is over can be extended until it is ended",
        LockTable._execute,
        "if self._has_overdue_leases and",
        "if self._has_overdue_leases and op != EXTEND and",
    ),
    (
        "leases that are over fill the limit of held keys",
        TimedTable._end_overdue,
        "for _ in keys:",
        "for _ in ():",
    ),
    (
        "a connection's many waiters are granted after its end",
        TimedTable._end_link,
        "link.term = ENDED",
        "pass",
    ),
    (
        "a connection's many waiters count as attached after its end",
        TimedTable._end_link,
        "self.attached -= len(link.waiters)",
        "pass",
    ),
    (
        "the restart grace ends for nobody who waits",
        TimedTable._handle_next,
        """self._pause_end = None
        self._start_scan()""",
        "self._pause_end = None",
    ),
    (
        "leases end before the floor",
        Deadlines.first_due,
        "at_ns = max(due_ns, self.floor_ns)",
        "at_ns = due_ns",
    ),
    (
        "what is due soon is forgotten when it is added",
        Deadlines._begin_recent,
        "self._begin(recent)",
        "pass",
    ),
    (
        "an extend tells less than the floor",
        LockTable._extend,
        "self.lease_end(ticket)",
        "ticket.lease.ends_ns",
    ),
]

ANY_CHECK = ""
SHARING_BUGS: list[tuple[str, Callable[..., Any], str, str, str]] = [
    (
        "a semaphore admits one more",
        Holders.admit,
        "count < smallest",
        "count <= smallest",
        TOO_MANY,
    ),
    (
        "a reader ignores the limits of the holders",
        Holders.admit,
        "min(limit, self._limits[0])",
        "limit",
        TOO_MANY,
    ),
    (
        "a new reader passes a waiter",
        GrantingTable._are_free,
        "if key in self.queues",
        "if limit == 1 and key in self.queues",
        OVERTAKEN,
    ),
    (
        "a reader that comes back passes a waiter",
        GrantingTable._can_be_granted,
        ".first() is not waiter",
        ".first() is not waiter and waiter.limit == 1",
        OVERTAKEN,
    ),
    (
        "readers go one at a time",
        GrantingTable._grant,
        "limit > 1 and is_first",
        "False",
        FORGOTTEN,
    ),
    (
        "the readers that a step leaves are forgotten",
        GrantingTable._grant_further,
        "self.pending[key] = None",
        "pass",
        FORGOTTEN,
    ),
    ("pending keys don't wake the table", TimedTable.wake_at, " or self.pending", "", FORGOTTEN),
    (
        "a semaphore is handed on only when it is empty",
        GrantingTable._hand_on,
        "if queue is not None",
        "if key not in self.held and queue is not None",
        FORGOTTEN,
    ),
    (
        "a shared lease that is over can be extended until it is ended",
        LockTable._end_overdue_for,
        "self._lease_over(own, now)",
        "pass",
        ANY_CHECK,
    ),
    (
        "a cancel reaches outside the prefix",
        LockTable._cancel,
        "if link.prefix and",
        "if False and",
        ANY_CHECK,
    ),
    (
        "a release reaches outside the prefix",
        LockTable._release,
        "if link.prefix and",
        "if False and",
        ANY_CHECK,
    ),
]
"""Each bug has the message of the check in `grant_rules` that must find it."""


def seed(monkeypatch: pytest.MonkeyPatch, method: Callable[..., Any], find: str, new: str) -> None:
    """Patch a method by replacing `find` with `new` in its source."""
    source = textwrap.dedent(inspect.getsource(method))
    assert source.count(find) == 1, f"stale: {method.__qualname__} has {source.count(find)}: {find}"
    module = sys.modules[method.__module__]
    namespace: dict[str, Any] = {}
    exec(source.replace(find, new), vars(module), namespace)
    owner = getattr(module, method.__qualname__.split(".")[0])
    monkeypatch.setattr(owner, method.__name__, namespace[method.__name__])


@pytest.mark.parametrize(("method", "find", "new"), [b[1:] for b in BUGS], ids=[b[0] for b in BUGS])
def test_the_model_finds_it(
    monkeypatch: pytest.MonkeyPatch, method: Callable[..., Any], find: str, new: str
) -> None:
    seed(monkeypatch, method, find, new)
    for number in range(SEEDS_MAX):
        try:
            run_randomly(number)
        except AssertionError, AttributeError, KeyError, struct.error:
            return
    pytest.fail(f"not found in {SEEDS_MAX} runs")


@pytest.mark.parametrize(
    ("method", "find", "new", "message"),
    [bug[1:] for bug in SHARING_BUGS],
    ids=[bug[0] for bug in SHARING_BUGS],
)
def test_the_sharing_model_finds_it(
    monkeypatch: pytest.MonkeyPatch, method: Callable[..., Any], find: str, new: str, message: str
) -> None:
    seed(monkeypatch, method, find, new)
    for number in range(SEEDS_MAX):
        try:
            run_sharing(number)
        except AssertionError as error:
            if message in str(error):
                return
    pytest.fail(f"not found in {SEEDS_MAX} runs")
