"""Three `ticketingd` nodes that clients know by name, and one client in each language."""

import time
from collections.abc import Iterable
from pathlib import Path

from ticketing_conformance.adapters.languages import Language
from ticketing_conformance.peers.real_server import RealServer
from ticketing_conformance.polling import eventually
from ticketing_server.testing import start_together

from tools.builds.ticketingd_build import ticketingd_path

SLOTS = range(3)
NAMES = [f"node{slot}.test" for slot in SLOTS]
PORTS = [5225 + slot for slot in SLOTS]
SECRET = "the-secret-of-both-clusters"
_JVM_CACHE_S = 30


def _url(first: int) -> str:
    slots = [*SLOTS[first:], *SLOTS[:first]]
    return "ticketing://" + ",".join(f"{NAMES[slot]}:{PORTS[slot]}" for slot in slots)


def records_in(subnet: str) -> dict[str, str]:
    """Return an address for each name, such as 127.0.1.1 for `127.0.1`."""
    return {name: f"{subnet}.{slot + 1}" for slot, name in enumerate(NAMES)}


class NamedCluster:
    """The nodes reach each other without DNS. Another `peer_subnet` makes another cluster."""

    def __init__(self, folder: Path, peer_subnet: str) -> None:
        self.peers = list(records_in(peer_subnet).values())
        self.nodes: list[RealServer] = []
        self._folder = folder
        folder.mkdir()

    def start(self, hosts: Iterable[str] = ("0.0.0.0",) * 3) -> None:
        members = ",".join(f"{self.peers[n]}:7000/{NAMES[n]}:{PORTS[n]}" for n in SLOTS)
        self.nodes = [
            RealServer(
                [f"--cluster={members}", f"--slot={slot}", f"--data-dir={self._folder}/{slot}"],
                {"TICKETING_SECRET": SECRET, "TICKETING_CLUSTER_SECRET": SECRET[::-1] * 2},
                [ticketingd_path()],
                listen=f"{host}:{PORTS[slot]}",
                allow_plaintext="on",
            )
            for slot, host in enumerate(hosts)
        ]
        start_together(self.nodes)
        eventually(lambda: all(it.metric("ticketing_raft_voters") == 3 for it in self.nodes))

    def leader(self) -> int:
        def leaders() -> list[int]:
            running = (slot for slot in SLOTS if self.nodes[slot].alive)
            return [slot for slot in running if self.nodes[slot].metric("ticketing_raft_is_leader")]

        return eventually(leaders, "a node leads")[0]

    def close(self) -> None:
        while self.nodes:
            self.nodes.pop().close()


class Clients:
    """Gives the same command to each language's adapter. A key gets the language as its prefix."""

    def __init__(self, languages: Iterable[Language]) -> None:
        self._languages = list(languages)
        self.adapters = {}

    def open(self, leader: int = 0, **options: object) -> None:
        """Open the clients. Java's URL begins with the node `leader`.

        The JVM caches each name that the client dials, and that would hide the name server. If the
        leader comes first, its name is the only one.
        """
        for language in self._languages:
            if language.name not in self.adapters:
                self.adapters[language.name] = language.start()[0]
            url = _url(leader if language.name == "java" else 0)
            fields = {"api": language.apis[0], "url": url.encode(), "secret": SECRET.encode()}
            fields |= {"key_prefix": f"{language.name}/".encode(), **options}
            answer = self.adapters[language.name].ask("open", fields)
            assert answer.status == "ok", f"{language.name}: {answer.text()}"

    def outlast_caches(self) -> None:
        """Wait until no runtime has a cached answer. Only the JVM keeps any."""
        if "java" in self.adapters:
            time.sleep(_JVM_CACHE_S)

    def expect(self, verb: str, name: str = "", **fields: object) -> None:
        """Give the command to each client in turn, and expect each to succeed."""
        fields |= {"as": name} if name else {}
        answers = {language: it.ask(verb, fields) for language, it in self.adapters.items()}
        failures = {it: answer.text() for it, answer in answers.items() if answer.status != "ok"}
        assert not failures, f"{verb}: {failures}"

    def at_once(self, verb: str, **fields: object) -> None:
        """Start a call in all clients, and expect each to succeed."""
        self.expect(verb, "call", detach=1, **fields)
        self.expect("await", "call")

    def close(self) -> None:
        for adapter in self.adapters.values():
            adapter.kill()
