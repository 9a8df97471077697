"""The situations that every ORM example must pass on PostgreSQL, as its page prints it."""

from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass

import ticketing.sync
from databases import Result, Session
from pair import PATIENCE_S
from ticketing_conformance.polling import eventually

POOL_SIZE = 2
TENANTS = [f"tenant_{number}" for number in range(4 * POOL_SIZE)]
"""The schemas that have an account of their own."""
CURSOR_ROWS = 5
_REFUSALS = ("can't lock inside a transaction", "block cannot be nested", "is already begun")
_OPEN_TRANSACTIONS = """
    SELECT 1 FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND state <> 'idle'
"""


@dataclass(frozen=True)
class Example:
    """An application with `POOL_SIZE` connections, and its only account, whose balance is 100."""

    session: Session
    locks: ticketing.sync.Client
    key: str
    debit: Callable[[int], str]
    """Makes so many callers at once read the account and then debit 10. Returns their errors."""
    debit_in_transaction: Callable[[], str]
    debit_tenants: Callable[[], str]
    """Makes one caller for each of `TENANTS` choose that schema and debit 10, all at once."""
    debit_in_loop: Callable[[], str]
    """Debits 10 for each of the `CURSOR_ROWS` rows of a cursor, which fetches two at a time."""
    credit_and_debit: Callable[[], str]
    """Credits 10 without a commit, debits with a short wait, and rolls back after an error."""
    waiters_keep_connections: bool = False

    def row(self) -> tuple[int, int]:
        ((balance, fence),) = self.session.run("SELECT balance, fence FROM accounts").rows
        return balance, fence

    def row_version(self) -> Result:
        """Return what every write changes, even one that is rolled back."""
        return self.session.run("SELECT xmin, xmax FROM accounts")

    def waiters(self) -> int:
        return self.locks.inspect(self.key).waiter_count


def _wait_during(call: Future[str], condition: Callable[[], object], what: str) -> None:
    eventually(lambda: call.done() or condition(), what, PATIENCE_S)
    assert not call.done(), call.result()


def _is_refusal(error: str) -> bool:
    return any(refusal in error for refusal in _REFUSALS)


@contextmanager
def _queue_of(callers: int, example: Example, debit: Callable[[], str]) -> Iterator[None]:
    """Hold the key until the callers wait and the block has run. They must then succeed."""
    waiters = POOL_SIZE if example.waiters_keep_connections else callers
    with ThreadPoolExecutor() as threads, example.locks.acquire(example.key):
        call = threads.submit(debit)
        _wait_during(call, lambda: example.waiters() >= waiters, f"{waiters} callers to wait")
        yield
    assert call.result() == ""


def an_earlier_read(example: Example) -> None:
    with ThreadPoolExecutor() as threads, example.locks.acquire(example.key) as ticket:
        call = threads.submit(example.debit, 1)
        _wait_during(call, example.waiters, "the caller to wait")
        example.session.run("UPDATE accounts SET balance = 50, fence = :token", token=ticket.token)
    assert call.result() == ""
    balance, fence = example.row()
    assert balance == 40, "an update was lost"
    assert fence > ticket.token


def a_stale_holder(example: Example) -> None:
    """Hold up the caller's claim until a newer token has written. Its client notices nothing."""
    run = example.session.run
    with ThreadPoolExecutor() as threads, example.session.connection.transaction():
        run("SELECT 1 FROM accounts FOR UPDATE")
        call = threads.submit(example.debit, 1)
        _wait_during(call, lambda: run("SELECT 1 FROM pg_locks WHERE NOT granted").count, "a claim")
        with example.locks.acquire("newer") as newer:
            run("UPDATE accounts SET balance = 50, fence = :token", token=newer.token)
    assert any(name in call.result() for name in ("NoResult", "DoesNotExist", "RecordNotFound"))
    assert example.row() == (50, newer.token)
    assert example.locks.inspect(example.key).holder_count == 0


def more_callers_than_connections(example: Example) -> None:
    callers = 4 * POOL_SIZE
    with _queue_of(callers, example, lambda: example.debit(callers)):
        eventually(lambda: not example.session.run(_OPEN_TRANSACTIONS).count, "no transaction")
    assert example.row()[0] == 100 - 10 * callers


def an_outer_transaction(example: Example) -> None:
    before = example.row_version()
    error = example.debit_in_transaction()
    assert _is_refusal(error), error
    assert example.row_version() == before


def a_schema_for_each_tenant(example: Example) -> None:
    run = example.session.run

    def balances() -> list[int]:
        return [run(f"SELECT balance FROM {tenant}.accounts").rows[0][0] for tenant in TENANTS]

    for tenant in TENANTS:
        run(f"DROP SCHEMA IF EXISTS {tenant} CASCADE")
        run(f"CREATE SCHEMA {tenant}")
        run(f"CREATE TABLE {tenant}.accounts (LIKE accounts INCLUDING ALL)")
        run(f"INSERT INTO {tenant}.accounts TABLE accounts")
    with _queue_of(len(TENANTS), example, example.debit_tenants):
        assert balances() == [100] * len(TENANTS)
    assert balances() == [90] * len(TENANTS), "a debit hit another tenant"
    assert example.row() == (100, 0)


def a_loop_over_a_cursor(example: Example) -> None:
    before = example.row_version()
    if error := example.debit_in_loop():
        assert _is_refusal(error), error
        assert example.row_version() == before
    else:
        assert example.row()[0] == 100 - 10 * CURSOR_ROWS


def a_timeout_after_a_credit(example: Example) -> None:
    """An example that checks for a transaction first refuses the call before it can time out."""
    before = example.row_version()
    with example.locks.acquire(example.key):
        error = example.credit_and_debit()
    assert "WaitTimeout" in error or error == "status 503" or _is_refusal(error), error
    assert example.row_version() != before, "the caller never wrote its credit"
    assert example.row() == (100, 0), "the credit was committed"


SITUATIONS = [
    an_earlier_read,
    a_stale_holder,
    more_callers_than_connections,
    an_outer_transaction,
    a_schema_for_each_tenant,
    a_loop_over_a_cursor,
    a_timeout_after_a_credit,
]
