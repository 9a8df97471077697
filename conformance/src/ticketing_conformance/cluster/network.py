"""Runs each cluster node in its own network namespace, so that tests can cut links.

This requires Linux and root privileges. Each namespace has one address. A bridge connects the nodes
to each other and to the clients. Links are cut with packet filter rules (nft): connections aren't
closed but go silent, as if a cable had been pulled.
"""

import itertools
import os
import shutil
import subprocess
from collections.abc import Iterable

TABLE = "ticketing"
_SUBNETS = itertools.count(1)


class NoNetwork(Exception):
    """Raised if network namespaces can't be created. The message gives the reason."""


def missing() -> str:
    """Return the reason network namespaces are unavailable, or "" if they are available."""
    if os.geteuid() != 0:
        return "network namespaces require root"
    absent = [tool for tool in ("ip", "nft") if shutil.which(tool) is None]
    return f"the programs {' and '.join(absent)} (nox -s toolchains)" if absent else ""


class Network:
    """A virtual network of `count` namespaces, one per node, connected by a bridge."""

    def __init__(self, count: int) -> None:
        if reason := missing():
            raise NoNetwork(reason)
        # Each network has its own subnet, 10.x.y.0/24, derived from the process id and a counter.
        number = (os.getpid() * 16 + next(_SUBNETS)) % 0xFFFF
        self._prefix = f"10.{64 + (number >> 8) % 128}.{number & 0xFF}"
        self._name = f"tk{number:x}"
        self.addresses = [f"{self._prefix}.{slot + 1}" for slot in range(count)]
        self.gateway = f"{self._prefix}.254"
        try:
            self._make(count)
        except (OSError, subprocess.CalledProcessError) as error:
            self.close()
            said = getattr(error, "stderr", b"") or b""
            raise NoNetwork(f"{error} {said.decode('utf-8', 'replace')}".strip()) from None

    def _make(self, count: int) -> None:
        bridge = self._name
        _run("ip", "link", "add", bridge, "type", "bridge")
        _run("ip", "addr", "add", f"{self.gateway}/24", "dev", bridge)
        _run("ip", "link", "set", bridge, "up")
        for slot in range(count):
            space, veth = self.namespace(slot), f"{self._name}v{slot}"
            _run("ip", "netns", "add", space)
            _run("ip", "link", "add", veth, "type", "veth", "peer", "name", "eth0", "netns", space)
            _run("ip", "link", "set", veth, "master", bridge, "up")
            _run("ip", "-n", space, "addr", "add", f"{self.addresses[slot]}/24", "dev", "eth0")
            _run("ip", "-n", space, "link", "set", "lo", "up")
            _run("ip", "-n", space, "link", "set", "eth0", "up")
            self._nft(slot, f"add table inet {TABLE}")
            for hook in ("input", "output"):
                self._nft(
                    slot,
                    f"add chain inet {TABLE} {hook} {{ type filter hook {hook} priority 0; }}",
                )

    def namespace(self, slot: int) -> str:
        """Return the name of a node's namespace."""
        return f"{self._name}n{slot}"

    def inside(self, slot: int) -> list[str]:
        """Return the command prefix for running a program in a node's namespace."""
        return ["ip", "netns", "exec", self.namespace(slot)]

    def cut(self, slot: int, others: Iterable[int]) -> None:
        """Drop all packets between a node and the nodes in `others`."""
        for other in others:
            self._nft(slot, f"add rule inet {TABLE} input ip saddr {self.addresses[other]} drop")
            self._nft(slot, f"add rule inet {TABLE} output ip daddr {self.addresses[other]} drop")

    def cut_one_way(self, slot: int, others: Iterable[int]) -> None:
        """Drop all packets that a node sends to the nodes in `others`.

        Packets from `others` to the node still arrive.
        """
        for other in others:
            self._nft(slot, f"add rule inet {TABLE} output ip daddr {self.addresses[other]} drop")

    def cut_clients(self, slot: int, port: int) -> None:
        """Drop all packets between a node and its clients."""
        clients = self.gateway
        self._nft(slot, f"add rule inet {TABLE} input ip saddr {clients} tcp dport {port} drop")
        self._nft(slot, f"add rule inet {TABLE} output ip daddr {clients} tcp sport {port} drop")

    def cut_some_clients(self, slot: int, port: int) -> None:
        """Silence about half of a node's client connections, and let no new one in."""
        rule = f"add rule inet {TABLE} input ip saddr {self.gateway} tcp dport {port}"
        self._nft(slot, f"{rule} tcp flags syn drop")
        # Linux gives even ports to outgoing connections.
        self._nft(slot, f"{rule} tcp sport & 2 == 2 drop")

    def cut_all(self, slot: int) -> None:
        """Drop all packets that a node sends or receives, as if its machine had died."""
        for hook in ("input", "output"):
            self._nft(slot, f"add rule inet {TABLE} {hook} drop")

    def heal(self, slot: int) -> None:
        """Remove all packet filter rules from a node's namespace."""
        self._nft(slot, f"flush table inet {TABLE}")

    def _nft(self, slot: int, rule: str) -> None:
        _run(*self.inside(slot), "nft", rule)

    def close(self) -> None:
        """Remove the namespaces and the bridge, if they exist."""
        for slot in range(len(self.addresses)):
            _run("ip", "netns", "del", self.namespace(slot), check=False)
            _run("ip", "link", "del", f"{self._name}v{slot}", check=False)
        _run("ip", "link", "del", self._name, check=False)


def _run(*command: str, check: bool = True) -> None:
    subprocess.run(command, check=check, capture_output=True, timeout=20)
