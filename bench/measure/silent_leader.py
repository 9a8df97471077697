"""Measures how soon clients leave a dead leader, and whether they stay with a slow one.

One client of each language takes part in every run, through its conformance adapter. The times are
those of the slowest.
"""

import shutil
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from signal import SIGCONT, SIGSTOP

from ticketing_conformance.adapters.languages import Language, load_languages
from ticketing_conformance.adapters.process import Adapter
from ticketing_conformance.adapters.values import Value, as_list
from ticketing_conformance.cluster import network, nodes
from ticketing_conformance.peers.proxy import Proxy

from measure import clusters, load
from measure.faults import slow_syncs
from measure.figure import Plan, Spread
from measure.servers import BenchError

LEASE_MS = 5_000
LONG_MS = 600_000
TROUBLE_S = 10
BACKLOG = 5_000
POLL_S = 0.02
RETURN_S_MAX = 20


class Program:
    """One language's adapter, which can have several clients open."""

    def __init__(self, language: Language, adapter: Adapter) -> None:
        self.name = language.name
        self.adapter = adapter
        background = frozenset(["background"])
        self._api = next(api for api in language.apis if not language.can(background, api))

    def call(self, verb: str, name: str = "", **fields: Value) -> dict[str, Value]:
        """Run a command that must succeed. `name` is the name to give its result."""
        answer = self.adapter.ask(verb, fields | ({"as": name} if name else {}), seconds=60)
        if answer.status != "ok":
            raise BenchError(f"{self.name}: {verb} ended with {answer.text()}")
        return answer.fields

    def open(self, client: str, url: str) -> None:
        self.call("open", client, api=self._api, url=url.encode(), secret=clusters.SECRET.encode())

    def acquire(self, client: str, key: str, name: str, **fields: Value) -> None:
        self.call("acquire", name, client=client, key=f"{self.name}/{key}".encode(), **fields)

    def count(self, client: str, event: str) -> int:
        """Return how often a client has reported this event since the last question."""
        return as_list(self.call("events", client=client).get("events", [])).count(event)


@contextmanager
def _stage(
    languages: Sequence[Language], *, apart: bool = False
) -> Iterator[tuple[nodes.Cluster, list[Program]]]:
    """Start a cluster with default settings, and a program for each language."""
    with ExitStack() as stack:
        plan = nodes.Plan(environment=clusters.SECRETS, network=apart)
        cluster = stack.enter_context(closing(nodes.Cluster(plan)))
        cluster.wait_whole()
        programs = [Program(language, language.start()[0]) for language in languages]
        for program in programs:
            stack.callback(program.adapter.kill)
        yield cluster, programs


def _freeze(cluster: nodes.Cluster, leader: int) -> None:
    cluster.freeze(leader)


def _drop_packets(cluster: nodes.Cluster, leader: int) -> None:
    assert cluster.network is not None
    cluster.network.cut_all(leader)


def _leave(
    languages: Sequence[Language], fault: Callable[[nodes.Cluster, int], None]
) -> dict[str, float]:
    """Return the seconds until each kind of client is served again, and the tickets lost."""
    with _stage(languages, apart=fault is _drop_packets) as (cluster, programs):
        for program in programs:
            for client in ("new", "idle", "waiting", "holder"):
                program.open(client, cluster.url)
            program.acquire("holder", "held", "held", lease_ms=LEASE_MS)
            program.acquire("waiting", "held", "waiter", lease_ms=LONG_MS, detach=1)
        leader = cluster.leader()
        # A client that has just heard from the leader notices last. The waiting one hears last
        # when its early ping is answered.
        for clients, pause_s in ((("waiting",), 0.3), (("new", "idle"), 0)):
            for program in programs:
                for client in clients:
                    program.call("ping", client=client)
                    program.count(client, "connected")
            time.sleep(pause_s)
        fault(cluster, leader)
        began = time.monotonic()
        for program in programs:
            program.acquire("new", "free", "new", lease_ms=LONG_MS, detach=1)
        awaited = {"new": "granted", "idle": "connected", "waiting": "connected"}
        missing = [(program, client) for program in programs for client in awaited]
        found: dict[str, float] = {}
        while missing:
            if time.monotonic() > began + RETURN_S_MAX:
                raise BenchError(f"{missing[0][0].name} did not return within {RETURN_S_MAX} s")
            time.sleep(POLL_S)
            for program, client in list(missing):
                if program.count(client, awaited[client]):
                    found[client] = time.monotonic() - began
                    missing.remove((program, client))
        time.sleep(max(0, began + 1.5 * LEASE_MS / 1000 - time.monotonic()))
        return found | {"lost": sum(p.call("ticket", ticket="held")["lost"] == 1 for p in programs)}


def _keep_asking(programs: Sequence[Program]) -> None:
    """Let every client start a new request twice a second, for as long as a trouble lasts."""
    for number in range(2 * TROUBLE_S):
        for program in programs:
            program.acquire("c", f"k{number}", f"k{number}", lease_ms=LONG_MS, detach=1)
        time.sleep(0.5)


def _slow_syncs(cluster: nodes.Cluster) -> AbstractContextManager[None]:
    """Make every sync of every node take 2 s longer."""
    return slow_syncs((cluster.server(slot).pid for slot in cluster.slots), 2)


def _with_slow_syncs(cluster: nodes.Cluster, programs: Sequence[Program]) -> None:
    with _slow_syncs(cluster):
        _keep_asking(programs)


def _with_a_backlog(cluster: nodes.Cluster, programs: Sequence[Program]) -> None:
    for program in programs:
        program.acquire("c", "busy", "busy", lease_ms=LONG_MS)
    with _slow_syncs(cluster):
        for program in programs:
            for number in range(BACKLOG):
                program.acquire("c", "busy", f"w{number}", lease_ms=LONG_MS, detach=1)
        _keep_asking(programs)


def _with_stopped_clients(_cluster: nodes.Cluster, programs: Sequence[Program]) -> None:
    for number in range(3):
        for program in programs:
            program.acquire("c", f"s{number}", f"s{number}", lease_ms=LONG_MS, detach=1)
            program.adapter.send_signal(SIGSTOP)
        time.sleep(2)
        for program in programs:
            program.adapter.send_signal(SIGCONT)
        time.sleep(1)


def _with_full_load(cluster: nodes.Cluster, programs: Sequence[Program]) -> None:
    pids = tuple(cluster.server(slot).pid for slot in cluster.slots)
    target = clusters.Cluster("ticketing", tuple(cluster.clients), pids, cluster.leader())
    with ThreadPoolExecutor(1) as pool:
        loaded = pool.submit(load.cluster_pairs, target, in_flight=64, seconds=TROUBLE_S)
        _keep_asking(programs)
        loaded.result()


def _with_distance(_cluster: nodes.Cluster, programs: Sequence[Program]) -> None:
    _keep_asking(programs)


def _stay(
    languages: Sequence[Language], trouble: Callable[[nodes.Cluster, Sequence[Program]], None]
) -> int:
    """Return how many connections the clients gave up or lost during a trouble."""
    with _stage(languages) as (cluster, programs), ExitStack() as stack:
        leader = cluster.leader()
        addresses = cluster.clients[leader:] + cluster.clients[:leader]
        if trouble is _with_distance:
            host, _, port = addresses[0].rpartition(":")
            proxy = Proxy((host, int(port)), framed=False)
            stack.callback(proxy.stop)
            proxy.delay("both", 0.15)
            addresses[0] = proxy.address
        for program in programs:
            program.open("c", f"ticketing://{','.join(addresses)}")
        trouble(cluster, programs)
        return sum(program.count("c", "disconnected") for program in programs)


FAULTS = {"the leader is frozen": _freeze, "the leader's packets are dropped": _drop_packets}
TROUBLES = {
    "syncs take 2 s": _with_slow_syncs,
    f"syncs take 2 s, and each client has {BACKLOG:,} requests under way": _with_a_backlog,
    "the round trip to the leader takes 300 ms": _with_distance,
    "the clients are stopped for 2 s": _with_stopped_clients,
    "the leader is at full load": _with_full_load,
}


def run(plan: Plan, names: Sequence[str]) -> Iterator[str]:
    """Yield the lines of both tables, for the clients of these languages (all if empty)."""
    if reason := network.missing() or ("" if shutil.which("strace") else "install strace"):
        raise BenchError(f"--silent-leader can't run here: {reason}")
    languages = [each for name, each in load_languages().items() if not names or name in names]
    for language in languages:
        print(f"bench: building the adapter for {language.name} …", file=sys.stderr, flush=True)
        if reason := language.missing_toolchain() or language.build_adapter():
            raise BenchError(reason)
    yield "| fault | new request, s | idle client, s | waiting client, s | tickets lost |"
    yield "| --- | --- | --- | --- | --- |"
    for title, fault in FAULTS.items():
        rounds = [_leave(languages, fault) for _ in range(plan.rounds)]
        spreads = [Spread.of([one[kind] for one in rounds]) for kind in ("new", "idle", "waiting")]
        cells = [f"{each.median:.2f} ({each.least:.2f}–{each.most:.2f})" for each in spreads]
        lost = f"{sum(one['lost'] for one in rounds)} of {len(languages) * plan.rounds}"
        yield f"| {' | '.join([title, *cells, lost])} |"
    yield "\n| trouble | connections given up |\n| --- | --- |"
    for title, trouble in TROUBLES.items():
        yield f"| {title} | {_stay(languages, trouble)} |"
