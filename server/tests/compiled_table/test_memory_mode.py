"""Runs the memory-mode tests against the compiled lock table."""

from __future__ import annotations

from functools import partial

import pytest
from ticketing_server.dispatcher.base import PART_BYTES
from ticketing_server.dispatcher.memory import PART_BYTES_OF_SETS, MemoryDispatcher
from ticketing_server.table.compiled import CompiledTable

from tests.dispatcher import dispatcher_driver, test_standalone_v3
from tests.dispatcher.dispatcher_driver import Driver
from tests.dispatcher.test_attacks import *  # noqa: F403
from tests.dispatcher.test_standalone import *  # noqa: F403
from tests.dispatcher.test_standalone_connections import *  # noqa: F403
from tests.dispatcher.test_standalone_handshake import *  # noqa: F403
from tests.dispatcher.test_standalone_v3 import *  # noqa: F403
from tests.dispatcher.test_standalone_waiting import *  # noqa: F403
from tests.protocol.test_session_v3 import *  # noqa: F403

pytest.importorskip("ticketing_engine", reason="the package ticketing-engine isn't installed")

# Skip the tests for deferred requests, because the compiled table never defers any.
del test_nobody_is_late_once_the_requests_of_a_refused_client_are_dropped  # noqa: F821
del test_silence_of_a_client_that_is_late_means_nothing  # noqa: F821


@pytest.fixture(autouse=True)
def _native(monkeypatch: pytest.MonkeyPatch) -> None:
    compiled = partial(MemoryDispatcher, table_type=CompiledTable)
    for module in (dispatcher_driver, test_standalone_v3):
        monkeypatch.setattr(module, "MemoryDispatcher", compiled)


def test_a_quiet_client_is_heard_while_others_cause_much_work() -> None:
    """Expensive requests don't starve other clients.

    The compiled table never defers requests. Instead, it reads input in smaller chunks while a
    multi-key request is queued. This limits the work done in each event loop iteration.
    """
    driver = Driver()
    holder, waiter = driver.connect(1), driver.connect(2)
    driver.hold(holder)
    assert driver.dispatcher.part_bytes(waiter.number) == PART_BYTES
    driver.acquire(waiter, [b"k", b"l"])
    driver.turn()
    assert driver.dispatcher.part_bytes(waiter.number) == PART_BYTES_OF_SETS < PART_BYTES
    assert not driver.dispatcher.late
