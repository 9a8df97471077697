"""Runs the simulation for one seed.

It creates servers and clients, injects faults, and checks that the system eventually becomes idle.
"""

from collections import Counter
from random import Random
from typing import TextIO

from ticketing._core.urls import Endpoint
from ticketing_server.protocol.limits import SHARING_VERSION, Limits
from ticketing_server.table.compiled import CompiledTable
from ticketing_server.table.interface import Table
from ticketing_server.table.python.table import PythonTable

from ticketing_sim.bad_links import BadLinks
from ticketing_sim.beliefs import Beliefs
from ticketing_sim.client import SimClient
from ticketing_sim.client_v3 import ClientV3
from ticketing_sim.cluster import Cluster
from ticketing_sim.cluster_faults import ClusterFaults
from ticketing_sim.disasters import Disasters
from ticketing_sim.faults import Faults
from ticketing_sim.host import PORT, Host, NamedSecret
from ticketing_sim.jobs import Worker
from ticketing_sim.network import Network
from ticketing_sim.program import Program
from ticketing_sim.schedule import (
    BAD_RATE_PPM_MAX,
    MS,
    RATE_PPM_MAX,
    SECOND,
    Broken,
    Clock,
    Schedule,
)
from ticketing_sim.seeds import is_plain
from ticketing_sim.standalone_host import StandaloneHost
from ticketing_sim.streams import Switchboard
from ticketing_sim.table_checks import TableChecks
from ticketing_sim.table_view import DETACHED
from ticketing_sim.transfers import Transfers
from ticketing_sim.trials import Trials
from ticketing_sim.variant import NATIVE_SHARES, PYTHON_ONLY, Variant

SIZES = (0, 1, 3, 5, 3, 3, 3, 3)
"""The possible cluster sizes. The seed determines which size is used.

A size of 0 means a single server in memory mode.
"""
_EVENTS_PER_S_MAX = 6_000
"""The maximum number of events per simulated second.

This is about three times the rate seen in the busiest simulation run.
"""
_TRIAL_EVENTS_MAX = 200_000
_LOOK_NS = 200 * MS
SETTLES_NS = 10 * SECOND
"""The system must become idle within this time after fault injection stops."""


def size_of(seed: int) -> int:
    """Return how many nodes a seed has, or 0 if it has a server in memory mode."""
    return SIZES[seed % len(SIZES)]


class World:
    """The servers, clients, network and faults that are simulated for one seed."""

    def __init__(
        self, seed: int, seconds: float, trace: TextIO | None = None, variant: Variant = PYTHON_ONLY
    ) -> None:
        self.seed = seed
        self._variant = variant
        self._programs = self.stream("programs")
        self._engines = self.stream("engines")
        self.seconds = seconds
        self.schedule = Schedule(trace)
        self.schedule.events_max = int((seconds + SETTLES_NS // SECOND) * _EVENTS_PER_S_MAX)
        self.random = self.stream("world")
        self.counters: Counter[str] = Counter()
        self.applied = 0
        """The number of log entries that the nodes have applied.

        Memory mode has no log, so commands are counted instead.
        """
        self.network = Network(self.schedule, self.stream("network"), self.count)
        self.switchboard = Switchboard(self.network)
        self.beliefs = Beliefs(self.lease_failed)
        self.secret = b"the secret of this world"
        self.is_plain = is_plain(seed)
        self._teams = self.stream("teams")
        prefix = self._teams.choice((b"key", b"key 0"))
        self.secrets = (NamedSecret("sim", self.secret), NamedSecret("team", b"restricted", prefix))
        self.fingerprint: bytes | None = None
        self.keys = [b"key %d" % number for number in range(self.random.choice((1, 2, 4)))]
        if len(self.keys) < 2:
            self.keys.append(b"other")
        self.is_winding_down = False
        self.clients: dict[str, SimClient] = {}
        self.hosts: list[Host] = []
        self._drawn: Counter[str] = Counter()
        self.cluster: Cluster | None = None
        self.faults = self._set_up()
        for number in range(self.random.randrange(3, 7)):
            self.new_client(f"c{number}")
        # The Rust node doesn't speak version 3.
        is_python = self.cluster is None or variant.node == "python"
        old_clients = self.random.randrange(3) if is_python else 0
        self.old_clients = [self._old_client(number) for number in range(old_clients)]

    def stream(self, name: str) -> Random:
        """Return a random number generator for one part of the run. Each part has its own
        generator, so that changes to one part don't affect the others."""
        return Random(f"{self.seed} {name}")

    def new_clock(self, machine: str) -> Clock:
        """Return a clock with a random rate."""
        ppm_max = BAD_RATE_PPM_MAX if self._variant.bad_clocks else RATE_PPM_MAX
        return Clock(self.schedule, self.stream(f"clock {machine}"), ppm_max)

    def lease_failed(self, reason: str) -> None:
        """Fail the run for a check that assumes good clocks. With bad clocks, only count it."""
        if not self._variant.bad_clocks:
            raise Broken(reason)
        self.count("lease failed with bad clocks")
        self.schedule.note(reason)

    def draw_table(self) -> type[Table]:
        """Randomly choose the lock table with which a server starts."""
        is_native = self._engines.random() < NATIVE_SHARES[self._variant.engine]
        if is_native:
            self.count("start with the compiled table")
        return CompiledTable if is_native else PythonTable

    def draw_program(self) -> Program:
        """Randomly choose whether a node starts as the Python server or as the Rust server."""
        return self._variant.program(self._programs.random())

    def count(self, name: str) -> None:
        """Increment the counter for the named event."""
        self.counters[name] += 1

    # Setting up

    def _set_up(self) -> Faults:
        """Create the servers for this seed, and return the fault injector."""
        size = size_of(self.seed)
        if size:
            self.cluster = Cluster(self, size, self.stream("cluster"))
            self.hosts += self.cluster.hosts
            return ClusterFaults(self, self.cluster)
        random = self.random
        limits = Limits(
            reattach_grace_ms=random.choice((500, 2_000, 5_000)),
            restart_grace_ms=6_100,
            keepalive_s=random.choice((1, 1, 2)),
            waiters_per_key=random.choice((3, 100)),
            unsent_bytes=random.choice((64, 1 << 20)),
        )
        clock = self.new_clock("n0")
        self.hosts.append(StandaloneHost(self, "n0", clock, self.stream("n0"), limits))
        return Faults(self)

    def new_client(self, name: str) -> None:
        """Start a simulated client, replacing any earlier client with the same name."""
        self._drawn[name] += 1
        life = f"{name} {self._drawn[name]}"
        endpoints = [Endpoint(host.name, PORT) for host in self.hosts]
        self.random.shuffle(endpoints)
        clock = self.new_clock(life)
        is_restricted = not self.is_plain and self._teams.random() < 0.2
        secret = self.secrets[is_restricted]
        client = SimClient(self, name, clock, self.stream(life), endpoints, secret=secret)
        self.clients[name] = client
        for _ in range(client.random.randrange(1, 4)):
            Worker(self, client)

    def _old_client(self, number: int) -> ClientV3:
        name = f"v{number}"
        clock = self.new_clock(name)
        return ClientV3(self, name, clock, self.stream(name))

    def living_clients(self) -> list[SimClient]:
        """Return the clients that are running."""
        return [client for client in self.clients.values() if client.is_alive]

    def may_stop_before_writing(self, host: Host) -> None:
        """If a suspension is scheduled, suspend the server just before it sends its output."""
        self.faults.may_stop_before_writing(host)

    # Running

    def run(self) -> None:
        """Run the simulation, then stop injecting faults and check that the system goes idle."""
        self.faults.begin()
        self._look()
        self.schedule.run(int(self.seconds * SECOND))
        self.is_winding_down = True
        self.faults.end()
        end_ns = self.schedule.now_ns + SETTLES_NS
        while self.schedule.now_ns < end_ns and self.unsettled():
            self.schedule.run(self.schedule.now_ns + 100 * MS)
        if self.unsettled():
            nodes = "" if self.cluster is None else f"\n{self.cluster.describe()}"
            seconds = SETTLES_NS // SECOND
            raise Broken(f"not settled {seconds} s after the end: {self.unsettled()}{nodes}")
        if self.cluster is not None:
            self.cluster.compare_at_the_end()
            self.schedule.events_max += _TRIAL_EVENTS_MAX
            Trials(self, self.cluster).run()
            self.cluster.compare_at_the_end()
            if not self.is_plain and self.cluster.size > 1:
                self.schedule.events_max += _TRIAL_EVENTS_MAX
                BadLinks(self, self.cluster).run()
                Transfers(self, self.cluster).run()
                self.cluster.compare_at_the_end()
            if not self.is_plain:
                self.schedule.events_max += _TRIAL_EVENTS_MAX
                Disasters(self, self.cluster).run()
                self.cluster.compare_at_the_end()

    def _look(self) -> None:
        """Periodically check that no idle client holds a ticket without knowing it.

        Only connected clients are checked.
        """
        self.schedule.after(_LOOK_NS, "look", self._look)
        seen = self.table_checks().before
        tickets = seen.tickets.values() if seen is not None else ()
        for client in self.clients.values():
            if not client.is_quiet:
                continue
            self.count("quiet client looked at")
            client_id = client.client_id.to_bytes(8, "big")
            for ticket in tickets:
                is_its = ticket.client == client_id == ticket.owner[0]
                if is_its and ticket.token not in client.known:
                    raise Broken(f"{client.name} doesn't know of {ticket}")

    def table_checks(self) -> TableChecks:
        """Return the lock table's invariant checker.

        Its `before` attribute is the table's last known state.
        """
        if self.cluster is not None:
            return self.cluster.ledger.checks
        (host,) = self.hosts
        assert isinstance(host, StandaloneHost)
        return host.checks

    def unsettled(self) -> list[str]:
        """Describe all outstanding calls, tickets and waiters."""
        # A restricted client keeps trying while some node is too cut off to refuse it.
        is_old = self.cluster is not None and self.cluster.ledger.table.version < SHARING_VERSION
        found = [
            f"{client.name}: {call.name}"
            for client in self.living_clients()
            if not (is_old and client.prefix)
            for call in client.open_calls.values()
        ]
        found += [f"{client.name} waits" for client in self.old_clients if client.is_waiting]
        found += [f"{held.who} holds {held.token}" for held in self.beliefs.holders()]
        if self.cluster is not None:
            return found + self.cluster.unsettled()
        seen = self.table_checks().before
        if seen is not None:
            found += [str(ticket) for ticket in seen.tickets.values()]
            found += [str(waiter) for waiter in seen.waiters.values() if waiter.state != DETACHED]
        return found
