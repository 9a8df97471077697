"""Plays a trace on one core, with a program on one side and the model service on the other."""

from collections.abc import Sequence
from dataclasses import dataclass

from ticketing_spec.codec import Malformed

from ticketing_conformance.lockstep.connection import ADDRESSES
from ticketing_conformance.lockstep.driver import Driver
from ticketing_conformance.lockstep.faults import Faults
from ticketing_conformance.lockstep.invariants import Invariants
from ticketing_conformance.lockstep.ledger import Ledger
from ticketing_conformance.lockstep.lines import NS_PER_MS, Exchange, Violation
from ticketing_conformance.lockstep.locks import Claim
from ticketing_conformance.lockstep.name_server import NODE_NAMES, SHARED_NAME
from ticketing_conformance.lockstep.program import Program, by_age
from ticketing_conformance.lockstep.replayers import Core, Crashed
from ticketing_conformance.lockstep.service import Service
from ticketing_conformance.lockstep.steps import Step

CRASH = "the core crashes"
_HOSTS = {
    "single": ADDRESSES[0],
    "one_node": ADDRESSES[0],
    "cluster": ",".join(ADDRESSES),
    "name": SHARED_NAME,
    "names": ",".join(NODE_NAMES),
    "single_name": NODE_NAMES[0],
}
_REST_MS = 14_000
"""Enough time to notice a dead connection, to reconnect, and to check the tickets."""
_CLOSE_MS = 1100


@dataclass(frozen=True)
class Run:
    """What a core did in a trace, up to its first fault."""

    steps: Sequence[Step]
    exchanges: Sequence[Exchange]
    fault: str = ""
    """The kind of fault. It has no numbers, so shrinking keeps it the same."""
    detail: str = ""


class World:
    """Carries out steps. Its own steps are those that concern time or both sides."""

    def __init__(self, core: Core, client: Step) -> None:
        url = client.arguments["url"]
        self._service = Service(
            is_cluster=url not in ("single", "single_name"),
            has_node_names=url in ("names", "single_name"),
        )
        self._faults = Faults(self._service)
        self._ledger = Ledger()
        self._invariants = Invariants(self._ledger, self._service, self._faults)
        self.driver = Driver(core, self._service)
        reply_timeout_ms = int(client.arguments["reply_timeout"])
        self._program = Program(self.driver, self._ledger, self._invariants, reply_timeout_ms)
        self._releases_on_close = bool(client.arguments["release_on_close"])
        self._busy_steps = 0

    def take(self, step: Step) -> None:
        """Carry out a step, and then the I/O that follows from it."""
        (actor,) = (it for it in (self, self._program, self._faults) if hasattr(it, step.verb))
        getattr(actor, step.verb)(**step.arguments)
        if self._busy_steps:
            self._busy_steps -= 1
        else:
            self.driver.exchange()
        self.driver.pause()
        self.driver.step += 1

    def finish(self) -> None:
        """End all faults, let the client come to rest, and close it."""
        driver, calls = self.driver, self._ledger.calls.values()
        is_closed = any(call.verb == "close" for call in calls)
        self._faults.heal()
        limits_ms = [call.limit_ms or 0 for call in self._ledger.pending_calls()]
        driver.sleep(_REST_MS + max(limits_ms, default=0))
        self._program.look_at_tickets()
        self._invariants.check_at_rest(driver.now_ns, is_closed=is_closed)
        spared = [] if self._releases_on_close else self._ledger.held_tickets()
        self._program.close()
        driver.sleep(_CLOSE_MS)
        # An earlier `close` may have run out of time during a fault.
        self._invariants.check_closed(driver.now_ns, spared, must_clean_up=not is_closed)

    def client(
        self, url: str, reply_timeout: int, release_on_close: int, connect_for: int, start: str
    ) -> None:
        self.driver.tell("new", _HOSTS[url], reply_timeout, release_on_close, connect_for)
        if start != "lazy":
            self._program.open()
        if start == "slow":  # The next steps can then disturb the first connection.
            self.busy(steps=3)

    def sleep(self, ms: int) -> None:
        self.driver.sleep(ms)

    def stall(self, ms: int) -> None:
        for call in self._ledger.pending_calls():
            call.stalled_ns += ms * NS_PER_MS
        self.driver.stall(ms)

    def busy(self, steps: int) -> None:
        self._busy_steps = steps

    def split(self, size: int) -> None:
        self.driver.piece_bytes = size

    def rival(self, key: str, lease: int) -> None:
        if token := self._service.locks.try_grant(Claim([key.encode()], lease), self.driver.now_ns):
            self._ledger.references.append(f"{token}:{key}")

    def revoke(self, age: int, reason: str) -> None:
        if token := by_age(self._service.locks.held, age):
            self._service.notify(self._service.locks.drop(token, reason))


def play(core: Core, steps: Sequence[Step]) -> Run:
    """Run a trace on a core, and check the invariants."""
    world = World(core, steps[0])
    exchanges = world.driver.exchanges
    try:
        for step in steps:
            world.take(step)
        world.finish()
    except Violation as violation:
        return Run(steps, exchanges, str(violation))
    except Malformed as error:
        return Run(steps, exchanges, "the core sends an invalid frame", str(error))
    except Crashed as crash:
        return Run(steps, exchanges, CRASH, str(crash))
    return Run(steps, exchanges)
