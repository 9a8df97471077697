"""Checks that a cluster serves on half-broken links whenever a healthy majority could."""

from collections.abc import Iterable
from itertools import permutations

from ticketing._core.records import HeldTicket

from ticketing_sim.cluster_host import ClusterHost
from ticketing_sim.schedule import MS, SECOND, Broken
from ticketing_sim.trials import PROMPT_NS, RECOVERY_NS, Trials

_LARGE = tuple(b"%0120d" % number for number in range(16))
"""A set of keys whose request doesn't pass a narrow path."""
_PER_LEADER_NS = 6 * SECOND
"""The time allowed for replacing one leader that can't serve, and for the client to follow."""


class BadLinks(Trials):
    """Runs the trial of links that the seed selects."""

    def run(self) -> None:
        """Run one trial. Raise `Broken` if the cluster doesn't make progress."""
        self.random, network = self.world.stream("links"), self.world.network
        for host in self.cluster.hosts:
            host.writer.is_hung, host.writer.slow_ns = False, 0
        self._repair("on bad links")
        held = self._acquire(b"held on bad links", PROMPT_NS)
        trials = [self._bad_minority] * 6 + [self._all_distant, self._all_narrow, self._all_slow]
        self.random.choice(trials)(held)
        network.narrow.clear()
        network.distance_ns.clear()
        self._pass_large(RECOVERY_NS)
        self.client.crash()

    def _bad_minority(self, held: HeldTicket) -> None:
        """The leader, and as many other nodes as the cluster can spare, have bad links."""
        network, hosts, leader = self.world.network, self.cluster.hosts, self._leader()
        others = [host for host in hosts if host is not leader]
        bad = [leader, *self.random.sample(others, len(hosts) // 2 - 1)]
        for host in bad:
            kinds = ["narrow outwards", "narrow", "distant"] + ["dead"] * (host is not leader)
            kind = self.random.choice(kinds)
            self.world.count(f"trial: {'leader' if host is leader else 'follower'} {kind}")
            paths = [path for path in _paths(hosts) if host.name in path]
            if kind == "dead":
                host.crash(is_power=False)
            elif kind == "distant":
                one_way_ns = self.random.randrange(100 * MS, 450 * MS)
                network.distance_ns.update(dict.fromkeys(paths, one_way_ns))
            else:
                network.narrow.update(p for p in paths if kind == "narrow" or p[0] == host.name)
        for _ in range(3):
            self._pass_large(len(bad) * _PER_LEADER_NS)
        self._release(held, len(bad) * _PER_LEADER_NS)

    def _all_distant(self, held: HeldTicket) -> None:
        """Every round trip is just below the documented limit. The leader stays."""
        self.world.count("trial: all distant")
        term, network = self._leader().node.raft.term, self.world.network
        network.distance_ns.update(dict.fromkeys(_paths(self.cluster.hosts), 145 * MS))
        for _ in range(4):
            self._pass_large(PROMPT_NS)
        self._release(held, PROMPT_NS)
        if (later := self._leader().node.raft.term) != term:
            raise Broken(f"distance took the cluster from term {term} to term {later}")

    def _all_slow(self, held: HeldTicket) -> None:
        """Every round trip is too long without timeout extensions. Grants resume, and go on."""
        self.world.count("trial: all slow")
        one_way_ns = self.random.randrange(160 * MS, 340 * MS)
        self.world.network.distance_ns.update(dict.fromkeys(_paths(self.cluster.hosts), one_way_ns))
        self._pass_large(10 * SECOND)
        self._wait(3 * SECOND)
        term = self._leader().node.raft.term
        for _ in range(3):
            self._pass_large(PROMPT_NS)
        self._release(held, PROMPT_NS)
        if (later := self._leader().node.raft.term) != term:
            raise Broken(f"slow links took the cluster from term {term} to term {later}")

    def _all_narrow(self, held: HeldTicket) -> None:
        """No large message passes. Only as many leaders are tried as the cluster can spare."""
        self.world.count("trial: all narrow")
        self._release(held, PROMPT_NS)
        self.world.network.narrow.update(_paths(self.cluster.hosts))
        elections = self.world.counters["election"]
        try:
            self._pass_large(15 * SECOND)
        except Broken as error:
            if not str(error).startswith("no progress"):
                raise
        else:
            raise Broken("a large request was granted, although no large message passes")
        if (count := self.world.counters["election"] - elections) > self.cluster.size // 2:
            raise Broken(f"{count} leaders were elected, although every link is broken")
        self.client.crash()
        self._connect("after bad links", self.cluster.hosts)

    def _pass_large(self, within_ns: int) -> None:
        self._release(self._acquire_set(_LARGE, within_ns), within_ns)


def _paths(hosts: Iterable[ClusterHost]) -> list[tuple[str, str]]:
    return [(one.name, other.name) for one, other in permutations(hosts, 2)]
