"""Floods a native leader whose Python followers apply entries more slowly than it does."""

import itertools
import math
import sys
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress

import pytest
from ticketing_conformance.cluster.nodes import NATIVE, Cluster, Plan
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.cluster import backlog
from ticketing_server.cluster.values import SnapshotPolicy
from ticketing_server.protocol import constants_gen as c
from ticketing_server.raft.timing import Windows

from tests.programs.flood import acquire, cancel, flooder, long_keys, memory_bytes
from tests.programs.marks import only_python
from tests.programs.servers import ticketingd

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="it reads memory use from /proc"),
    only_python("It starts ticketingd beside the program."),
]

MIB = 1 << 20
FLOODERS = 4
FLOOD_BYTES = 192 * MIB
SETS_PER_BATCH = 1000
CONNECTIONS_MAX = 20
FOLLOWERS = (3, 4)
"""The Python nodes. The native nodes are a majority, so no commit waits for these two."""
BACKLOG_BYTES_MAX = backlog.BYTES_MAX + Windows().bytes + Windows().uncommitted_bytes
LOG_BYTES_MAX = SnapshotPolicy().bytes + SnapshotPolicy().trailing_bytes
OTHER_BYTES_MAX = 32 * MIB
"""Room for buffers, the table, a snapshot and the allocator's waste."""


def flood(cluster: Cluster, number: int) -> None:
    """Take and cancel the largest sets in long pipelines, until this share has been granted."""
    keys = long_keys(number, c.SET_KEYS_MAX)
    ids, left = itertools.count(1), FLOOD_BYTES // FLOODERS
    for _ in range(CONNECTIONS_MAX):
        if cluster.leader(WAIT_S) in FOLLOWERS:
            cluster.wait_whole(WAIT_S)
        leader = cluster.server(cluster.leader(WAIT_S))
        # On a busy machine, the leader may lose its majority for a moment.
        with suppress(ConnectionError), flooder(leader) as client:
            while left > 0:
                batch = [
                    acquire(n, *keys, wait_ms=0) + cancel(n, keys[0])
                    for n in itertools.islice(ids, SETS_PER_BATCH)
                ]
                assert client.execute(batch).count(c.REPLY_GRANTED) == SETS_PER_BATCH
                left -= sum(map(len, batch))
            return
        # The old connection may have left a ticket behind.
        keys = long_keys(FLOODERS * next(ids) + number, c.SET_KEYS_MAX)
    pytest.fail(f"the flood loses its leader again and again{cluster.tail()}")


def watch(cluster: Cluster, floods: list[Future[None]]) -> int:
    """Return the most entries that a Python node had yet to apply, once all nodes are level."""
    most, give_up_s = 0, math.inf
    while True:
        views = cluster.views()
        behind = (views[slot].commit - views[slot].applied for slot in FOLLOWERS if slot in views)
        most = max([most, *behind])
        if all(one.done() for one in floods):
            if len({view.applied for view in views.values()}) == 1:
                return most
            give_up_s = min(give_up_s, time.monotonic() + WAIT_S)
            assert time.monotonic() < give_up_s, f"the nodes don't catch up: {views}"
        time.sleep(0.1)


def test_python_followers_stay_small_and_end_with_the_leaders_checksum() -> None:
    plan = Plan(
        slots=5,
        program=tuple(ticketingd()),
        program_of=dict.fromkeys(FOLLOWERS, ()),
        flags_of=dict.fromkeys(FOLLOWERS, ("--engine=python",)),
        leader=NATIVE,
    )
    with ThreadPoolExecutor(FLOODERS) as pool, closing(Cluster(plan)) as cluster:
        cluster.wait_whole(WAIT_S)
        idle_bytes = {slot: memory_bytes(cluster.server(slot)) for slot in FOLLOWERS}
        floods = [pool.submit(flood, cluster, number) for number in range(FLOODERS)]
        backlog_entries = watch(cluster, floods)
        for one in floods:
            one.result()

        def agree() -> bool:
            states = set(map(cluster.state, cluster.slots))
            assert len(dict(states)) == len(states), f"the checksums differ: {states}"
            return len(states) == 1

        eventually(agree, "all nodes reach the same entry")
        # Metrics count entries, which are all about as large during a flood.
        entry_bytes = FLOOD_BYTES / cluster.state(0)[0]
        assert backlog_entries * entry_bytes <= BACKLOG_BYTES_MAX
        for slot in FOLLOWERS:
            grown_bytes = memory_bytes(cluster.server(slot), "VmHWM") - idle_bytes[slot]
            assert grown_bytes <= LOG_BYTES_MAX + BACKLOG_BYTES_MAX + OTHER_BYTES_MAX
