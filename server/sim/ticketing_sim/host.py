"""Simulates a server process. Like `driver.listener`, it connects a dispatcher to sockets and
timers."""

from abc import ABC, abstractmethod
from itertools import count
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from ticketing_server.dispatcher.interface import ENTROPY_BYTES, Dispatcher, Output, Peer
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits

from ticketing_sim.process import Process
from ticketing_sim.schedule import MS, US, Clock
from ticketing_sim.streams import Stream

if TYPE_CHECKING:
    from ticketing_sim.world import World

PORT = 5225
PORT_V3 = 5226
_TURN_NS = 100 * US
_TIMER_NS = 1000 * MS


class NamedSecret(NamedTuple):
    """A secret, with its name for log messages and the prefix of its keys."""

    name: str
    value: bytes
    prefix: bytes = b""


class Host(Process, ABC):
    """Accepts connections, passes their data to a dispatcher, and writes its output."""

    limits: Limits

    def __init__(self, world: World, name: str, clock: Clock, random: Random) -> None:
        super().__init__(name, world.schedule, clock, random)
        self.world = world
        self.random = random
        self.sockets: dict[int, ServerEnd] = {}
        self.reads_clients = True
        self.has_work_on_its_way = True
        """Whether the server may have unsent output.

        The fault injector uses this flag to suspend the server before the output is sent.
        """
        self.numbers = count(1)
        """Numbers the connections of Python dispatchers."""
        self._turn_ns = 0
        self._timer_ns: int | None = None
        world.switchboard.listen(name, PORT, self, is_version_3=False)
        world.switchboard.listen(name, PORT_V3, self, is_version_3=True)

    # Sockets

    @property
    def process(self) -> Process:
        """See `streams.Listener`."""
        return self

    def accept(self, stream: Stream, is_version_3: bool) -> ServerEnd:
        """See `streams.Listener`."""
        end = self.new_end(stream, is_version_3)
        self.do(end.open)
        return end

    @abstractmethod
    def new_end(self, stream: Stream, is_version_3: bool) -> ServerEnd:
        """Return the server's side of a new connection."""

    # Turns (event loop iterations)

    def begin_turn(self) -> int:
        """Start an event loop iteration if none is in progress, and return its start time."""
        if not self._turn_ns:
            self._turn_ns = self.clock.now_ns()
            self.later(self.random.randrange(_TURN_NS), "turn", self._end_turn)
        return self._turn_ns

    def _end_turn(self) -> None:
        self._turn_ns = 0
        now_ns = self.clock.now_ns()
        outputs, deadline_ns = self.end_turn(now_ns)
        if not self.is_alive:
            return
        if deadline_ns is not None:
            # Add a small random delay, because real timers can fire slightly late.
            due_ns = min(max(deadline_ns, now_ns), now_ns + _TIMER_NS)
            if self._timer_ns is None or due_ns < self._timer_ns:
                self._timer_ns = due_ns
                self.at_local(due_ns + self.random.randrange(MS), "timer", self._on_timer, due_ns)
        if self.is_alive:
            self.world.may_stop_before_writing(self)
            if self.is_suspended:
                self.do_next(self._write, outputs)
            else:
                self._write(outputs)

    @abstractmethod
    def end_turn(self, now_ns: int) -> tuple[list[Output], int | None]:
        """See `interface.EndTurn`. This also counts the server's events."""

    def _on_timer(self, due_ns: int) -> None:
        if self._timer_ns == due_ns:
            self._timer_ns = None
            self.begin_turn()

    def _write(self, outputs: list[Output]) -> None:
        for number, data, close in outputs:
            end = self.sockets.get(number)
            if end is not None:
                end.write(data, close)
        if self.reads_clients:
            for end in list(self.sockets.values()):
                end.read_on()

    def dies(self, reason: str) -> None:
        """Kill the process and reset its connections.

        If the machine is powered off, clients don't see the reset until power is restored.
        """
        self.die()
        self._turn_ns = 0
        self._timer_ns = None
        sockets, self.sockets = self.sockets, {}
        for end in sockets.values():
            end.stream.reset(end, reason)


class ServerEnd(ABC):
    """The server's side of a connection."""

    def __init__(self, host: Host, stream: Stream, is_version_3: bool) -> None:
        self.process = host
        self.stream = stream
        self.is_version_3 = is_version_3
        self.number = 0
        """The dispatcher's name for the connection, once it is open."""
        self._life = host.life

    # Called by the network

    def arrived(self, data: bytes) -> None:
        """See `network.Reader`."""
        self._do(self._read, data)

    def ended(self) -> None:
        """See `network.Reader`."""
        self._do(self._eof)

    def broken(self, reason: str) -> None:
        """See `streams.End`."""
        self._do(self._lost)

    def _do(self, call: object, *arguments: object) -> None:
        if self.process.life == self._life:
            self.process.do(call, *arguments)  # type: ignore[arg-type]

    # Used by the server

    @abstractmethod
    def open(self) -> None:
        """Add the connection to the dispatcher and to the host's sockets."""

    @abstractmethod
    def read_on(self) -> None:
        """Handle data that has arrived but has not been read yet."""

    @abstractmethod
    def write(self, data: bytes, close: str) -> None:
        """Send data from the dispatcher. `close` says whether and how to close the connection."""

    @abstractmethod
    def _read(self, data: bytes) -> None: ...

    @abstractmethod
    def _eof(self) -> None: ...

    @abstractmethod
    def _lost(self) -> None: ...


class PythonEnd(ServerEnd):
    """A socket of a Python dispatcher."""

    def __init__(
        self, host: Host, stream: Stream, is_version_3: bool, dispatcher: Dispatcher
    ) -> None:
        super().__init__(host, stream, is_version_3)
        self._dispatcher = dispatcher
        self.number = next(host.numbers)
        self._unread: list[bytes] = []
        self._is_paused = False
        self._is_lingering = False
        self._has_ended = False

    def open(self) -> None:
        host = self.process
        host.sockets[self.number] = self
        peer = Peer("tcp", self.stream.client.process.name, self.is_version_3)
        now_ns = host.begin_turn()
        self._dispatcher.open(self.number, peer, host.random.randbytes(ENTROPY_BYTES), now_ns)

    def _read(self, data: bytes) -> None:
        host = self.process
        if self._is_lingering:
            self.stream.up.taken(len(data))
        elif self._is_paused or not host.reads_clients:
            self._unread.append(data)
        else:
            self.stream.up.taken(len(data))
            self._dispatcher.feed(self.number, data, host.begin_turn())

    def read_on(self) -> None:
        if self._unread and not self._is_paused and self.process.reads_clients:
            data, self._unread = b"".join(self._unread), []
            self._read(data)
        if self._has_ended and not self._unread and not self._is_lingering:
            self._has_ended = False
            self.process.begin_turn()
            self._dispatcher.eof(self.number)

    def _eof(self) -> None:
        self._has_ended = True
        self.read_on()

    def _lost(self) -> None:
        host = self.process
        if host.sockets.pop(self.number, None) is not None and not self._is_lingering:
            host.begin_turn()
            self._dispatcher.close(self.number)

    def write(self, data: bytes, close: str) -> None:
        down = self.stream.down
        if data:
            down.on_taken = self._taken
            down.send(data)
        host = self.process
        if close == "now":
            self._is_lingering = True
            host.sockets.pop(self.number, None)
            self.stream.reset(self, "closed by the server")
        elif close == "linger":
            self._is_lingering = True
            down.end()
            host.later(c.CLOSING_LINGER_MS * MS, "linger", self._end_linger)
        elif down.unread > host.limits.unsent_bytes and not self._is_paused:
            self._is_paused = True
            host.world.count("back-pressure")
            self._dispatcher.pause(self.number, host.begin_turn())

    def _taken(self) -> None:
        if self._is_paused and self.stream.down.unread <= self.process.limits.unsent_bytes // 4:
            self._do(self._resume)

    def _resume(self) -> None:
        if self._is_paused and self.number in self.process.sockets and not self._is_lingering:
            self._is_paused = False
            self._dispatcher.resume(self.number, self.process.begin_turn())
            self.read_on()

    def _end_linger(self) -> None:
        if self.process.sockets.pop(self.number, None) is not None:
            self.stream.reset(self, "closed by the server")
