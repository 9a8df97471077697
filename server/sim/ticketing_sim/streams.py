"""Simulates connections between clients and servers.

A connection consists of two pipes. If one side resets the connection while the network is blocked,
the other side may never find out.
"""

from typing import Protocol

from ticketing_sim.network import Network, Pipe, Reader
from ticketing_sim.process import Process
from ticketing_sim.schedule import MS

_RESET_RETRY_NS = 300 * MS
_RESET_RETRIES = 60


class End(Reader, Protocol):
    """One side of a connection."""

    @property
    def process(self) -> Process:
        """The program that owns this end of the connection."""

    def broken(self, reason: str) -> None:
        """Called when the connection has been reset."""


class Listener(Protocol):
    """A server that accepts connections at an address."""

    @property
    def process(self) -> Process:
        """The program that accepts the connections."""

    def accept(self, stream: Stream, is_version_3: bool) -> End:
        """Accept a connection, and return the server's side of it."""


class Stream:
    """A connection between a client and a server."""

    def __init__(
        self, network: Network, client: End, listener: Listener, is_version_3: bool
    ) -> None:
        self.network = network
        self.client = client
        self.server = listener.accept(self, is_version_3)
        here, there = client.process.name, listener.process.name
        self.up = Pipe(network, here, there, self.server)
        self.down = Pipe(network, there, here, client)
        self._lives = {id(client): client.process.life, id(self.server): listener.process.life}
        self._is_over = False

    def reset(self, by: End, reason: str) -> None:
        """Reset the connection. The peer is notified as soon as it is reachable."""
        if self._is_over:
            return
        self._is_over = True
        self.up.cut()
        self.down.cut()
        other = self.server if by is self.client else self.client
        self._tell(by, other, reason, _RESET_RETRIES)

    def _tell(self, by: End, other: End, reason: str, retries: int) -> None:
        source, target = by.process.name, other.process.name
        network = self.network
        if network.is_up(source) and network.is_open(source, target):
            delay_ns = network.delay(source, target)
            network.schedule.after(
                delay_ns, f"reset {source}>{target}", self._deliver_reset, other, reason
            )
        elif retries:
            network.schedule.after(
                _RESET_RETRY_NS,
                f"reset again {source}>{target}",
                self._tell,
                by,
                other,
                reason,
                retries - 1,
            )

    def _deliver_reset(self, other: End, reason: str) -> None:
        if other.process.life == self._lives[id(other)]:
            other.broken(reason)


class Switchboard:
    """Tracks which server listens on each address, and connects clients to those servers."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self._listeners: dict[tuple[str, int], tuple[Listener, bool]] = {}

    def listen(self, host: str, port: int, listener: Listener, is_version_3: bool) -> None:
        """Register `listener` at an address.

        It accepts connections only while its process is running.
        """
        self._listeners[host, port] = (listener, is_version_3)

    def connect(self, client: End, host: str, port: int, made: Dialled) -> None:
        """Try to open a connection, and report the result through the `made` callbacks.

        If the network path is blocked, no result is reported.
        """
        network, life = self.network, client.process.life
        network.schedule.after(
            network.delay(client.process.name, host),
            f"dial {client.process.name}>{host}",
            self._arrive,
            client,
            life,
            host,
            port,
            made,
        )

    def _arrive(self, client: End, life: int, host: str, port: int, made: Dialled) -> None:
        here, network = client.process.name, self.network
        is_reached = network.is_open(here, host) and network.is_open(host, here)
        if not is_reached or not network.is_up(host) or client.process.life != life:
            return
        listener, is_version_3 = self._listeners.get((host, port), (None, False))
        back_ns = network.delay(host, here)
        if listener is None or not listener.process.is_alive:
            network.schedule.after(back_ns, f"refused {host}>{here}", made.refused)
            return
        stream = Stream(network, client, listener, is_version_3)
        network.schedule.after(back_ns, f"connected {host}>{here}", made.connected, stream)


class Dialled(Protocol):
    """Receives the result of a connection attempt."""

    def connected(self, stream: Stream) -> None:
        """Called when the connection is established."""

    def refused(self) -> None:
        """Called if no server is listening at the address."""
