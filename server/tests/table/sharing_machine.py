"""Adds semaphores, readers, inspect requests, labels and prefixes to the model's commands."""

from random import Random
from struct import pack

import pytest
from ticketing_server.protocol.wire import CANCEL, EXTEND, INSPECT, RELEASE
from ticketing_spec.locking.commands import FOREVER
from ticketing_spec.locking.state import READER

from tests.table import grant_rules
from tests.table.model_machine import KEYS, Tables, feed_randomly
from tests.table.table_pair import DEFAULT_GRANTS, VERSION_3_CLIENT, u64

MIXES = ((1, 2, 2, 3, READER, READER), (1, *[READER] * 5), (2, 3, 3, 5))
GRANTS = ((2, 3), (1, 1), (3, 2), DEFAULT_GRANTS)
"""Small values make a few readers enough to fill the pending list."""
RESTRICTED_CLIENT = 3
OPERATIONS = 500
TURNS_TO_SETTLE_MAX = 1_000


class SharingTables(Tables):
    """Gives each acquire request a random limit, even one that is sent again."""

    def __init__(self, seed: int) -> None:
        super().__init__()
        self.draw = Random(f"sharing {seed}")
        self.mix = MIXES[seed % len(MIXES)]
        self.prefixes = [b"", b"a"]
        """The prefixes from which each connection of `RESTRICTED_CLIENT` gets one."""
        self.grants = GRANTS[seed % len(GRANTS)]

    @property
    def may_share(self) -> bool:
        return self.table.version > 1

    def limit_for(self, client: int, keys: tuple[bytes, ...]) -> int:
        is_exclusive = len(keys) > 1 or client == VERSION_3_CLIENT or not self.may_share
        return 1 if is_exclusive else self.draw.choice(self.mix)

    def label_and_prefix(self, name: str, client: int) -> tuple[bytes, bytes]:
        if not self.may_share:
            return b"", b""
        prefix = self.draw.choice(self.prefixes) if client == RESTRICTED_CLIENT else b""
        return f"é {name}".encode(), prefix

    def apply(self, now: int) -> None:
        before = grant_rules.see(self.table)
        super().apply(now)
        is_in_doubt = any(method == "acquire" for method, _, _ in self.steps)
        grant_rules.check_turn(before, self.table, now, is_in_doubt=is_in_doubt)

    def do_more(self) -> None:
        draw = self.draw
        self.next_version = draw.choice((1, 2, 2))
        if not self.may_share or not self.present:
            return
        what, key, clients = draw.random(), draw.choice(KEYS), list(self.present)
        if what < 0.12:
            name, request_id = self.request(draw.choice(clients))
            self.add(name, (INSPECT, u64(request_id), b"", key), "inspect", request_id, key)
        elif what < 0.18 and len(self.model.waiters) < 15:
            for client in draw.choices(clients, k=6):
                self.acquire(client=client, keys=[key], wait_ms=FOREVER, lease_ms=100)
        elif what < 0.22:
            # Otherwise, held-back waiters would block the queues for most of the run.
            for _ in [waiter for waiter in self.model.waiters if waiter.state == "held_back"]:
                self.come_back(pick=draw.randrange(1024), wait_ms=FOREVER, lease_ms=100)
        elif what < 0.24:
            self.settle()
        elif what < 0.27 and RESTRICTED_CLIENT in self.present:
            self.reach_for_a_set()
        self.all_is_equal()

    def reach_for_a_set(self) -> None:
        """Name a set by a key inside the prefix, after asking for it without a prefix."""
        client, key = RESTRICTED_CLIENT, KEYS[0]
        keys = [key, self.draw.choice(KEYS[1:])]
        self.acquire(client=client, keys=keys, wait_ms=FOREVER, lease_ms=100)
        acquire_id = self.next_request
        self.end_turn(self.now)
        self.prefixes.pop(0)
        self.take_over(client=client)
        self.prefixes.insert(0, b"")
        name, request_id = self.request(client)
        ticket = self.model.oldest_holder(key)
        token = ticket.token if ticket else 0
        op, operand, tail, step = self.draw.choice(
            (
                (CANCEL, acquire_id, key, ("cancel", request_id, acquire_id, key)),
                (RELEASE, token, key, ("release", request_id, token, key)),
                (EXTEND, token, pack(">I", 100) + key, ("extend", request_id, token, 100, key)),
            )
        )
        self.add(name, (op, u64(request_id), u64(operand), tail), *step)

    def settle(self) -> None:
        """Check that the table finishes its deferred work without any further request."""
        for _ in range(TURNS_TO_SETTLE_MAX):
            self.end_turn(self.now)
            if not self.table.pending and not self.model.scan_below:
                return
        pytest.fail("the deferred work doesn't end")


def run_sharing(seed: int) -> None:
    tables = SharingTables(seed)
    try:
        feed_randomly(tables, Random(seed), OPERATIONS)
    finally:
        tables.stop()
