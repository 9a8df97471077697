"""Tests the lock table against the model in `ticketing_spec.locking`, with arbitrary commands.

Covers the requirements for requests (acquire, release, extend and cancel), hand-offs, leases,
waits, detached and reattached waiters, connection take-overs and limits. The sequences also include
term changes and reloads from a serialised table. The entire state and all replies are compared
after each step.
"""

from struct import pack

import pytest
from hypothesis.stateful import (
    run_state_machine_as_test,
)
from ticketing_server.protocol.commands import (
    CONNECT_COMMAND,
)
from ticketing_server.protocol.limits import Limits
from ticketing_server.protocol.wire import (
    ACQUIRE,
)
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.table import PythonTable
from ticketing_spec.locking.commands import FOREVER
from ticketing_spec.locking.state import MS

from tests.table.model_machine import (
    KEYS,
    SETTINGS,
    Tables,
    run_randomly,
)
from tests.table.table_pair import (
    FIRST_TOKEN,
    MAX_LEASE_MS,
    read_replies,
    u64,
)

pytestmark = pytest.mark.usefixtures("fast_path")


def test_sets_count_in_full_towards_the_limit_of_held_keys() -> None:
    """Every key in a set counts towards the limit on held keys, even within one batch."""
    tables = Tables()
    tables.start(limits=Limits(held_keys=2, max_lease_ms=MAX_LEASE_MS), commands_per_turn=2)
    tables.acquire(client=1, keys=list(KEYS[:2]), wait_ms=FOREVER, lease_ms=1_000)
    tables.acquire(client=1, keys=list(KEYS[2:]), wait_ms=FOREVER, lease_ms=1_000)
    tables.turn(step=0)
    tables.all_is_equal()
    assert tables.table.held_keys == 2


def test_a_cancel_may_end_several_waiters() -> None:
    """One cancel request removes all waiters with the given request id.

    The second waiter must be removed too, even though its key becomes available once the first is
    gone.
    """
    tables = Tables()
    tables.start(limits=Limits(max_lease_ms=MAX_LEASE_MS))
    tables.acquire(client=1, keys=[b"b"], wait_ms=FOREVER, lease_ms=1_000)
    for keys in ((b"a", b"b"), (b"a",)):
        tables.acquire_as(2, 99, keys, FOREVER, 1_000)
        tables.acquires.append((2, 99, keys))
    tables.cancel(pick=1, wrong=False)
    tables.end_turn(MS)
    tables.check_state()
    assert tables.table.attached == 0
    assert tables.table.tickets == 1


def test_a_wait_may_last_longer_than_its_reply_can_tell() -> None:
    """A request can still be granted after waiting for 50 days.

    This duration is too large for the reply's `waited_ms` field.
    """
    table = PythonTable(FIRST_TOKEN)
    table.configure(Limits(), 0)
    holder, waiter = (TableLink(0, number, u64(number)) for number in (1, 2))
    for link in (holder, waiter):
        acquire = (ACQUIRE, u64(1), pack(">II", FOREVER, 1_000), b"k")
        table.apply(0, [(link, [CONNECT_COMMAND]), (link, [acquire])])
    table.apply(5_000_000_000 * MS, [])
    assert read_replies(b"".join(waiter.out)) == [("A", 1, FIRST_TOKEN + 1, 0xFFFFFFFF)]


@pytest.mark.parametrize("seed", range(20))
def test_long_random_runs(seed: int) -> None:
    """The lock table matches the model over long sequences of random commands.

    Long sequences produce deep queues and heavy contention, which short ones rarely do.
    """
    run_randomly(seed)


def test_short_generated_runs() -> None:
    run_state_machine_as_test(Tables, settings=SETTINGS)
