"""Tests how long callers wait for a disk whose syncs take a fixed time. Time is simulated."""

import heapq
from random import Random
from statistics import mean

import pytest
from ticketing_server.cluster import callers
from ticketing_sim.program import Program
from ticketing_sim.python_node import PYTHON
from ticketing_spec.codec import encode

from tests.cluster.marks import patches_the_server
from tests.cluster.node_network import MS, SECOND, Network
from tests.dispatcher.dispatcher_driver import SPEC

SYNC_NS = 2 * MS
US = 1_000


class Load:
    """Sends requests to a durable server, and records how long each waits for its reply."""

    def __init__(self, node_kind: Program, clients: int) -> None:
        self.network = Network(node_kind, size=1)
        self.network.connect()
        self.network.run(6 * SECOND)
        self.host = self.network.hosts[0]
        self.clients = [self.host.welcome(client=number + 1)[0] for number in range(clients)]
        self.network.settle()
        self.host.syncs = False
        self.due: list[tuple[int, int]] = []
        self._sent: list[int] = []
        self._sync: tuple[int, int] | None = None

    def send(self, client: int, after_ns: int) -> None:
        heapq.heappush(self.due, (self.network.now + after_ns, client))

    def run(self, replies: int, think_ns: list[int] | None = None) -> list[int]:
        """Return the waits for this many replies. A client with a think time then asks again."""
        network, host = self.network, self.host
        waits: list[int] = []
        while len(waits) < replies:
            if self._sync is None and host.unsynced:
                self._sync = (network.now + SYNC_NS, len(host.unsynced))
            times = (self._sync and self._sync[0], self.due and self.due[0][0], host.deadline)
            network.now = max(network.now, min(filter(None, times)))
            if self._sync and self._sync[0] <= network.now:
                host.sync(self._sync[1])
                self._sync = None
            elif self.due and self.due[0][0] <= network.now:
                self._ask(heapq.heappop(self.due)[1])
            else:
                host.turn()
            for client, peered in enumerate(self.clients):
                for _, fields in peered.take():
                    waits.append(network.now - self._sent[fields["request_id"] - 1])
                    if think_ns:
                        self.send(client, think_ns[client])
        return waits

    def _ask(self, client: int) -> None:
        self._sent.append(self.network.now)
        number = len(self._sent)
        fields = {"request_id": number, "key": b"%d" % number, "wait_ms": 0, "lease_ms": 60_000}
        self.host.feed(self.clients[client], encode(SPEC, "client", "acquire", fields))


def closed_loop_load(node_kind: Program, clients: int) -> Load:
    load = Load(node_kind, clients)
    for client in range(clients):
        load.send(client, client * 300 * US)
    load.run(30 * clients, think_times(clients))
    return load


def think_times(clients: int) -> list[int]:
    return [(client + 1) * 20 * US for client in range(clients)]


@pytest.mark.parametrize("clients", [1, 2, 8, 32])
def test_callers_that_come_back_at_once_wait_for_one_sync(node_kind: Program, clients: int) -> None:
    """Their requests share one entry. In two groups, each would also wait for the other's sync."""
    waits = closed_loop_load(node_kind, clients).run(10 * clients, think_times(clients))
    assert max(waits) <= SYNC_NS + max(think_times(clients)) - min(think_times(clients))


@patches_the_server
def test_requests_that_arrive_at_random_are_not_delayed(
    node_kind: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    def mean_wait_ns() -> float:
        load, random, at_ns = Load(node_kind, 16), Random(1), 0
        for _ in range(300):
            at_ns += int(random.expovariate(500) * SECOND)
            load.send(random.randrange(16), at_ns)
        return mean(load.run(300))

    with_waiting = mean_wait_ns()
    monkeypatch.setattr(callers, "WAIT_SHARE", 0)
    assert with_waiting == mean_wait_ns()


def test_a_caller_that_stays_away_delays_the_others_once_and_briefly(node_kind: Program) -> None:
    load = closed_loop_load(node_kind, 4)
    think_ns = [*think_times(3), 60 * SECOND]
    waits = load.run(30, think_ns)
    assert SYNC_NS + 100 * US < max(waits) < 2 * SYNC_NS
    assert max(waits[-15:]) < SYNC_NS + 100 * US


def test_the_server_stops_waiting_for_callers_that_have_become_slow(node_kind: Program) -> None:
    load = closed_loop_load(node_kind, 2)
    think_ns = [10 * SYNC_NS, 13 * SYNC_NS]
    load.run(30, think_ns)
    assert min(load.run(20, think_ns)) == SYNC_NS
    if node_kind is PYTHON:
        assert not load.host.node._turns._callers.are_closed_loop
