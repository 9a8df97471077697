"""Simulates client programs by running the Python client's core without real sockets."""

from collections.abc import Callable, Sequence
from random import Random
from typing import TYPE_CHECKING, Any

from ticketing._core.core import ClientCore
from ticketing._core.effects import Connect, Disconnect, Log, Send, Settled
from ticketing._core.records import HeldTicket, TicketState
from ticketing._core.settings import CoreSettings
from ticketing._core.urls import Endpoint
from ticketing._wire import constants_gen as c
from ticketing._wire.frames import GrantedReply
from ticketing.errors import (
    AuthError,
    InvalidArgumentError,
    ProtocolError,
    TicketingError,
)

from ticketing_sim.beliefs import Belief
from ticketing_sim.host import NamedSecret
from ticketing_sim.process import Process
from ticketing_sim.schedule import US, Broken, Clock
from ticketing_sim.streams import Stream

if TYPE_CHECKING:
    from ticketing_sim.world import World

_TURN_NS = 50 * US
_CONNECT_FOR_MS = 10 * 60 * 1000


class Call:
    """A client API call, which must produce exactly one result."""

    def __init__(
        self,
        client: SimClient,
        name: str,
        then: Callable[[Any, TicketingError | None], None],
        keys: Sequence[bytes] = (),
    ) -> None:
        """`keys` are the keys that the call concerns, unless the client already holds them."""
        self.name = name
        self._keys = keys
        self._client = client
        self._then = then
        self.is_settled = False
        client.open_calls[id(self)] = self

    def settle(self, value: Any, error: TicketingError | None) -> None:
        """Check the result, and pass it to the caller."""
        if self.is_settled:
            raise Broken(f"{self._client.name}: {self.name} is settled twice")
        if not self._is_allowed(error):
            raise Broken(f"{self._client.name}: {self.name} ends with {error or value!r}")
        self.forget()
        self._then(value, error)

    def _is_allowed(self, error: TicketingError | None) -> bool:
        client = self._client
        is_forbidden = not all(key.startswith(client.prefix) for key in self._keys)
        began_old = client.world.cluster is not None and client.world.cluster.began_old
        if isinstance(error, AuthError):
            client.world.count("forbidden")
            return is_forbidden or bool(client.prefix and began_old and "upgraded" in str(error))
        if isinstance(error, InvalidArgumentError):
            if "upgrade_pending" in str(error):
                client.world.count("upgrade pending")
                return began_old
            return "lease_too_long" in str(error)
        return not is_forbidden if error is None else not isinstance(error, ProtocolError)

    def forget(self) -> None:
        """Record that the caller is no longer waiting for a result."""
        self.is_settled = True
        del self._client.open_calls[id(self)]


class SimClient(Process):
    """A simulated client program, including its client core and connection.

    A crashed client is replaced by a new instance.
    """

    def __init__(
        self,
        world: World,
        name: str,
        clock: Clock,
        random: Random,
        endpoints: list[Endpoint],
        reply_timeout_ms: int | None = None,
        secret: NamedSecret | None = None,
    ) -> None:
        super().__init__(name, world.schedule, clock, random)
        self.world = world
        self.random = random
        _, value, self.prefix = secret or world.secrets[0]
        self.client_id = random.getrandbits(64)
        settings = CoreSettings(
            tuple(endpoints),
            self.client_id,
            random.randbytes(16),
            f"{name};python/0".encode(),
            secret=value,
            fingerprint=world.fingerprint,
            connect_for_ms=_CONNECT_FOR_MS,
            reply_timeout_ms=reply_timeout_ms or random.choice((1_500, 4_000, 10_000)),
        )
        self.core = ClientCore(settings)
        self.open_calls: dict[int, Call] = {}
        self.wires: dict[int, Wire] = {}
        """The open connections by serial number: the client's own, and a scout's."""
        self.believed: dict[HeldTicket, int] = {}
        """The tickets that the program believes it holds, each with its last known expiry."""
        self.known: set[int] = set()
        """The tokens of all granted requests, except those that the program had already
        abandoned."""
        self._listen_for_grants()
        self._flushes = False
        self._timer_ns: int | None = None
        self.core.open(None, clock.now_ns())
        self.settle()

    @property
    def wire(self) -> Wire | None:
        """The connection for the client's requests."""
        return self.wires.get(self.core.serial)

    def _listen_for_grants(self) -> None:
        """Record the token of each grant, unless the program has abandoned the request."""
        handlers, requests = self.core._replies.by_op, self.core._requests
        granted = handlers[c.REPLY_GRANTED]

        def read(reply: GrantedReply, now_ns: int) -> None:
            request = requests.pending.get(reply.request_id)
            if request is not None and not request.settled:
                self.known.add(reply.token)
            granted(reply, now_ns)

        handlers[c.REPLY_GRANTED] = read

    # Calls

    def settle(self) -> None:
        """Perform the actions requested by the client core.

        This method must be called after every call into the core.
        """
        effects = self.core.effects
        while effects:
            batch = effects[:]
            effects.clear()
            for effect in batch:
                self._carry_out(effect)
        self._check_beliefs()
        if not self._flushes and self.core.has_output():
            self._flushes = True
            self.later(self.random.randrange(_TURN_NS), "flush", self._flush)
        due_ns = self.core.next_deadline_ns()
        if due_ns is not None and (self._timer_ns is None or due_ns < self._timer_ns):
            self._timer_ns = due_ns
            self.at_local(due_ns, "timer", self._on_timer, due_ns)

    def _carry_out(self, effect: Any) -> None:
        if isinstance(effect, Settled):
            effect.waiter.settle(effect.value, effect.error)
        elif isinstance(effect, Connect):
            wire = self.wires[effect.serial] = Wire(self, effect.serial)
            self.world.switchboard.connect(wire, effect.endpoint.host, effect.endpoint.port, wire)
        elif isinstance(effect, Send):
            self.world.count("scout")
            if (stream := self.wires[effect.serial].stream) is not None:
                stream.up.send(effect.data)
        elif isinstance(effect, Disconnect):
            if effect.serial in self.wires:
                self.wires[effect.serial].drop()
        elif isinstance(effect, Log) and "broke the protocol" in effect.text:
            raise Broken(f"{self.name}: {effect.text}")

    def _on_timer(self, due_ns: int) -> None:
        if self._timer_ns != due_ns:
            return
        self._timer_ns = None
        self.core.on_time(self.clock.now_ns())
        self.settle()

    def _flush(self) -> None:
        self._flushes = False
        wire = self.wire
        if wire is None or wire.is_stuffed:
            return
        data = self.core.take_output(self.clock.now_ns())
        if data and wire.stream is not None:
            wire.stream.up.send(data)
        self.settle()

    def writable(self) -> None:
        """Send the remaining output now that the socket is writable again."""
        if not self._flushes:
            self._flushes = True
            self.later(0, "flush", self._flush)

    @property
    def is_quiet(self) -> bool:
        """Whether the client is connected and idle, with no data in flight either way."""
        wire = self.wire
        return (
            self.is_alive
            and not self.is_suspended
            and wire is not None
            and wire.stream is not None
            and not wire.is_stuffed
            and self.core._link.ready
            and not self.core._requests.pending
            and not self.core.has_output()
            and wire.stream.up.unread == wire.stream.down.unread == 0
        )

    # Tickets that the program believes it holds

    def begin_belief(self, ticket: HeldTicket, *, is_adopted: bool, limit: int = 1) -> None:
        """Record that the program has just received a ticket."""
        life = self.life

        def holds() -> bool:
            return (
                self.is_alive
                and self.life == life
                and ticket.state is TicketState.HELD
                and self.clock.now_ns() < ticket.expires_ns
            )

        if not holds():
            # The ticket is already lost. The server granted it and then dropped it, and the client
            # received both messages in a single read.
            return
        self.world.beliefs.begin(
            Belief(self.name, ticket.token, ticket.keys, holds, limit), is_adopted=is_adopted
        )
        self.believed[ticket] = ticket.expires_ns

    def _check_beliefs(self) -> None:
        """Check that an expired ticket never becomes valid again."""
        now_ns = self.clock.now_ns()
        for ticket, known_ns in list(self.believed.items()):
            if ticket.state is not TicketState.HELD:
                del self.believed[ticket]
            elif ticket.expires_ns != known_ns:
                if known_ns <= now_ns:
                    raise Broken(f"{self.name}: token {ticket.token} is held again after its end")
                self.believed[ticket] = ticket.expires_ns

    # Faults

    def crash(self) -> None:
        """Kill the process. The machine's kernel resets its connections."""
        self.die()
        self.open_calls.clear()
        for wire in list(self.wires.values()):
            wire.drop()


class Wire:
    """The client's side of a connection that is open or being opened."""

    def __init__(self, client: SimClient, serial: int) -> None:
        self.process = client
        self.serial = serial
        self.stream: Stream | None = None
        self.is_over = False
        self.is_stuffed = False
        """Whether the socket's send buffer is full."""
        self._early: list[bytes] = []
        """Data that arrived before the client learned that the connection was open."""

    # Called by the network

    def connected(self, stream: Stream) -> None:
        """See `streams.Dialled`."""
        if self.is_over or not self.process.is_alive:
            stream.reset(self, "given up while it was dialled")
            return
        self.stream = stream
        self.process.do(self._connected)

    def refused(self) -> None:
        """See `streams.Dialled`."""
        self.process.do(self._lost, "connection refused")

    def arrived(self, data: bytes) -> None:
        """See `network.Reader`."""
        self.process.do(self._read, data)

    def ended(self) -> None:
        """See `network.Reader`."""
        self.process.do(self._lost, "the server closed the connection")

    def broken(self, reason: str) -> None:
        """See `streams.End`."""
        self.process.do(self._lost, reason)

    # Used by the client

    def drop(self) -> None:
        """Reset the connection, and ignore any data that arrives afterwards."""
        self.is_over = True
        self.process.wires.pop(self.serial, None)
        if self.stream is not None:
            self.stream.reset(self, "reset by the client")

    def _connected(self) -> None:
        if not self.is_over:
            early, self._early = self._early, []
            for data in early:
                self._read(data)

    def _read(self, data: bytes) -> None:
        if self.is_over:
            return
        if self.stream is None:
            self._early.append(data)
            return
        self.stream.down.taken(len(data))
        client = self.process
        client.core.receive(self.serial, data, client.clock.now_ns())
        client.settle()

    def _lost(self, reason: str) -> None:
        if self.is_over:
            return
        self.drop()
        client = self.process
        client.core.disconnected(self.serial, reason, client.clock.now_ns())
        client.settle()
