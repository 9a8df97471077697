"""Simulates the network: messages between nodes, and streams between clients and servers.

Each direction of each path can be blocked separately, which allows partial partitions. On a blocked
path, messages are silently dropped. Stream data is held until the path reopens, because a real
kernel would retransmit it.
"""

from collections import deque
from collections.abc import Callable, Iterable
from random import Random
from typing import Protocol

from ticketing_sim.schedule import MS, US, Schedule

_PIECES_MAX = 3
NARROW_BYTES = 1_400


class Network:
    """Controls reachability, latency and message loss between machines."""

    def __init__(self, schedule: Schedule, random: Random, count: Callable[[str], None]) -> None:
        self.schedule = schedule
        self.random = random
        self.count = count
        self.loss = 0.0
        self.double = 0.0
        self.delay_ns = 2 * MS
        self.slow: dict[str, int] = {}
        """The extra latency for traffic to and from each machine, in nanoseconds."""
        self.distance_ns: dict[tuple[str, str], int] = {}
        """The latency that each of these paths always adds."""
        self.narrow: set[tuple[str, str]] = set()
        """The paths that lose every message above `NARROW_BYTES`, as with a wrong MTU."""
        self.halves = 0.1
        """The probability that a write is split into several chunks in transit."""
        self._down: set[str] = set()
        self._blocked: dict[tuple[str, str], int] = {}
        self._waiting: dict[tuple[str, str], list[Pipe]] = {}

    # Machines and paths

    def power(self, machine: str, *, is_on: bool) -> None:
        """Power a machine on or off. While off, it sends nothing, not even connection resets."""
        if is_on:
            self._down.discard(machine)
        else:
            self._down.add(machine)

    def is_up(self, machine: str) -> bool:
        """Return whether a machine is powered on."""
        return machine not in self._down

    def is_open(self, source: str, target: str) -> bool:
        """Return whether the path from `source` to `target` is open."""
        return (source, target) not in self._blocked

    def block(self, paths: Iterable[tuple[str, str]]) -> None:
        """Block these paths. If a path is blocked twice, it must also be unblocked twice."""
        for path in paths:
            self._blocked[path] = self._blocked.get(path, 0) + 1

    def unblock(self, paths: Iterable[tuple[str, str]]) -> None:
        """Undo one call to `block`. Streams resume as soon as their path is open."""
        for path in paths:
            left = self._blocked.get(path, 0) - 1
            if left > 0:
                self._blocked[path] = left
            elif self._blocked.pop(path, None) is not None:
                for pipe in self._waiting.pop(path, []):
                    pipe.go_on()

    def unblock_all(self) -> None:
        """Open every path."""
        while self._blocked:
            self.unblock(list(self._blocked))

    def wait_for(self, pipe: Pipe) -> None:
        """Arrange for a stream to resume when its network path is unblocked."""
        self._waiting.setdefault((pipe.source, pipe.target), []).append(pipe)

    def delay(self, source: str, target: str) -> int:
        """Return a random delay for data from `source` to `target`, in nanoseconds."""
        extra = self.slow.get(source, 0) + self.slow.get(target, 0)
        fixed_ns = 50 * US + self.distance_ns.get((source, target), 0)
        return fixed_ns + int((self.delay_ns + extra) * self.random.random())

    # Messages

    def is_too_large(self, source: str, target: str, size: int) -> bool:
        """Return whether the path loses a message of `size` bytes."""
        is_lost = size > NARROW_BYTES and (source, target) in self.narrow
        if is_lost:
            self.count("large message lost")
        return is_lost

    def send(self, source: str, target: str, name: str, arrive: Callable[[], None]) -> bool:
        """Send a message, which may be lost, duplicated or delayed.

        Return False if the message is lost.
        """
        if not self.is_open(source, target) or self.random.random() < self.loss:
            self.count("message lost")
            return False
        copies = 1
        if self.random.random() < self.double:
            copies = 2
            self.count("message doubled")
        for _ in range(copies):
            self.schedule.after(self.delay(source, target), name, arrive)
        return True


class Reader(Protocol):
    """The receiving end of a pipe."""

    def arrived(self, data: bytes) -> None:
        """Handle incoming data."""

    def ended(self) -> None:
        """Called when all data has arrived and the sender has closed its half of the stream."""


class Pipe:
    """One direction of a stream. All data arrives in order, unless the connection is reset."""

    def __init__(self, network: Network, source: str, target: str, reader: Reader) -> None:
        self.source = source
        self.target = target
        self.unread = 0
        """The number of bytes that have been sent but not read yet."""
        self.on_taken: Callable[[], None] | None = None
        self._network = network
        self._reader = reader
        self._items: deque[bytes | None] = deque()
        self._is_cut = False
        self._moves = False
        self._waits = False

    def send(self, data: bytes) -> None:
        """Send data, which may be split into several chunks in transit."""
        network = self._network
        self.unread += len(data)
        if len(data) > 1 and network.random.random() < network.halves:
            network.count("half frame")
            for _ in range(network.random.randrange(1, _PIECES_MAX)):
                cut = network.random.randrange(len(data))
                if cut:
                    self._items.append(data[:cut])
                    data = data[cut:]
        self._items.append(data)
        self.go_on()

    def end(self) -> None:
        """Close the pipe. The receiver is notified once all data has been delivered."""
        self._items.append(None)
        self.go_on()

    def cut(self) -> None:
        """Discard all data still in transit."""
        self._is_cut = True
        self._items.clear()

    def go_on(self) -> None:
        """Start delivering the next chunk, unless one is in transit or the path is blocked."""
        self._waits = False
        if self._moves or not self._items or self._is_cut or self._is_held_up():
            return
        network = self._network
        self._moves = True
        delay_ns = network.delay(self.source, self.target)
        network.schedule.after(delay_ns, f"{self.source}>{self.target}", self._move)

    def _is_held_up(self) -> bool:
        if self._network.is_open(self.source, self.target):
            return False
        if not self._waits:
            self._waits = True
            self._network.wait_for(self)
        return True

    def _move(self) -> None:
        self._moves = False
        if self._is_cut or self._is_held_up():
            return
        # Deliberately merge some of the queued chunks, because a read from a real socket returns
        # all the available data at once.
        while self._items:
            item = self._items.popleft()
            if item is None:
                self._reader.ended()
            else:
                self._reader.arrived(item)
                if self._network.random.random() < 0.5:
                    break
        self.go_on()

    def taken(self, size: int) -> None:
        """Record that the receiving program has read `size` bytes."""
        self.unread -= size
        if self.on_taken is not None:
            self.on_taken()
