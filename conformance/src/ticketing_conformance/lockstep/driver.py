"""A driver with a simulated clock, which connects one core to the model service."""

from collections.abc import Callable

from ticketing_conformance.lockstep.connection import Connection
from ticketing_conformance.lockstep.lines import (
    NS_PER_MS,
    START_NS,
    Effect,
    Exchange,
    Violation,
    deadline_in,
    effects_in,
    require,
)
from ticketing_conformance.lockstep.replayers import Core
from ticketing_conformance.lockstep.service import Service

_LINES_MAX = 100_000
_RESTLESS = "the core never comes to rest"
_TIMER_TOLERANCE_NS = 1500
"""How far another core's deadline may be from this one's. JavaScript's times are floats."""
_STALL_SLICE_NS = 100 * NS_PER_MS


class Driver:
    """Gives a core its lines, carries out its effects, and records both."""

    def __init__(self, core: Core, service: Service) -> None:
        self._core = core
        self._service = service
        self._connections = service.connections
        self._name_server = service.name_server
        self._deadline_ns: int | None = None
        self.now_ns = START_NS
        self.step = 0
        self.exchanges: list[Exchange] = []
        self.piece_bytes = 0
        """If set, a read returns half of the waiting bytes, or at least so many."""
        self.on_effects: Callable[[list[Effect]], None] = lambda effects: None

    def tell(self, *words: object) -> None:
        """Give the core one line at the current time."""
        line = " ".join(map(str, (self.now_ns, *words)))
        self._take_answer(line, self._core.ask(line))

    def _take_answer(self, line: str, answer: str) -> None:
        """Record an exchange, and carry out its effects."""
        self.exchanges.append(Exchange(self.step, line, answer))
        require(len(self.exchanges) < _LINES_MAX, _RESTLESS)
        self._deadline_ns = deadline_in(answer)
        effects = effects_in(answer)
        for effect in effects:
            match effect:
                case ["dial", serial, host]:
                    self._connections[serial] = Connection(serial, self._service.node_at(host))
                case ["look_up", host]:
                    self._name_server.ask(host, self.now_ns)
                case ["drop", serial]:
                    self._service.forget(serial)
                case ["send", serial, data] if serial in self._connections:
                    self._connections[serial].to_server += bytes.fromhex(data)
        if effects:
            self.on_effects(effects)

    def pause(self) -> None:
        """Let some microseconds pass. Their number varies, so that deadlines rarely coincide."""
        self._advance_to(self.now_ns + 50_000 + len(self.exchanges) * 7919 % 99_991)

    def exchange(self) -> None:
        """Write, serve and read until nothing more arrives."""
        while True:
            connections = self._connections.values()
            if connections and not any(connection.blocks_writes for connection in connections):
                self.tell("write")
            self._service.serve(self.now_ns)
            has_read = any(self._read(it, self.piece_bytes) for it in list(connections))
            if not has_read and not self._end_look_up():
                return
            self.pause()

    def sleep(self, ms: int) -> None:
        """Let time pass while the client and the servers run."""
        end_ns = self.now_ns + ms * NS_PER_MS
        self.exchange()
        while self.now_ns < end_ns:
            others_ns = (*self._service.locks.deadlines_ns(), *self._name_server.deadlines_ns())
            next_ns = min(end_ns, self._deadline_ns or end_ns, *others_ns)
            self._advance_to(max(next_ns, self.now_ns + 1))
            self.exchange()

    def stall(self, ms: int) -> None:
        """Let time pass while only the servers run."""
        end_ns = self.now_ns + ms * NS_PER_MS
        while self.now_ns < end_ns:
            self.now_ns = min(self.now_ns + _STALL_SLICE_NS, end_ns)
            self._service.serve(self.now_ns)
        self.tell("stall", ms * NS_PER_MS)
        # A real driver, too, reads its sockets before it handles the deadlines.
        for connection in list(self._connections.values()):
            while self._read(connection):
                pass
        while self._end_look_up():
            pass
        self.tell("tick")

    def _advance_to(self, end_ns: int) -> None:
        """Tick just before and after each deadline, to expose an early or late timer."""
        while (deadline_ns := self._deadline_ns) is not None:
            before_ns = deadline_ns - _TIMER_TOLERANCE_NS
            if before_ns > max(end_ns, self.now_ns):
                break
            if before_ns > self.now_ns:
                self._tick_at(before_ns)
            self._tick_past(deadline_ns)
        if self.now_ns < end_ns:
            self._tick_at(end_ns)

    def _tick_past(self, deadline_ns: int) -> None:
        """Tick at the first time after a deadline that is a tolerance away from all deadlines.

        At any nearer time, rounding would decide whether another core's timer has fired. A core
        shows only its next deadline, so this core gets a tick for each. They are recorded as one
        tick, which does the same, because it handles each deadline at its own time.
        """
        effects, ticked_ns = "", self.now_ns - 1
        for _ in range(_LINES_MAX):
            self.now_ns = max(self.now_ns, deadline_ns + _TIMER_TOLERANCE_NS)
            ticked_ns = max(deadline_ns, ticked_ns + 1)  # A rounded deadline may be too early.
            answer = effects + self._core.ask(f"{ticked_ns} tick")
            next_ns = deadline_in(answer)
            if next_ns is None or next_ns >= self.now_ns + _TIMER_TOLERANCE_NS:
                self._take_answer(f"{self.now_ns} tick", answer)
                return
            effects, deadline_ns = answer.removesuffix(str(next_ns)), next_ns
        raise Violation(_RESTLESS)

    def _tick_at(self, now_ns: int) -> None:
        self.now_ns = now_ns
        self.tell("tick")

    def _end_look_up(self) -> bool:
        """Report the end of one look-up. Return whether there was one."""
        if words := self._name_server.end_one(self.now_ns):
            self.tell(*words)
        return bool(words)

    def _read(self, connection: Connection, piece_bytes: int = 0) -> bool:
        """Report the next thing that has happened on a connection. Return whether there was one."""
        serial, waiting = connection.serial, connection.to_client
        if connection.holds_replies or serial not in self._connections:
            return False
        if waiting:
            if not connection.is_reported:
                connection.is_reported = True
                self.tell("connected", serial)
            size = max(piece_bytes, len(waiting) // 2) if piece_bytes else len(waiting)
            connection.to_client = waiting[size:]
            self.tell("receive", serial, waiting[:size].hex())
        elif connection.is_closed:
            self._service.forget(serial)
            self.tell("cut", serial)
        else:
            return False
        return True
