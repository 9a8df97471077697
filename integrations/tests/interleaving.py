"""Runs the steps of several lock holders against a real database, in every possible order.

A step is one statement or one commit. It runs on its holder's own connection and thread, and the
next step starts once it has ended or the server reports that it is waiting for a lock. A waiting
holder takes no steps, so only orders that can really happen are tried, each of them once.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from typing import Literal

from databases import Conflict, Duplicate, Fenced, Session
from pair import PATIENCE_S


@dataclass(frozen=True)
class Fact:
    """Something that a holder saw or did."""

    kind: Literal["read", "debit", "set", "order"]
    id: int
    amount: int | None = None


@dataclass(frozen=True)
class Step:
    name: str
    run: Callable[[Session], Fact | None]


BEGIN = Step("begin", lambda session: _nothing(session.run(session.begin)))
"""Starts a transaction. It runs together with the next step."""
COMMIT = Step("commit", lambda session: _nothing(session.run("COMMIT")))


def _nothing(_: object) -> None:
    return None


@dataclass
class Holder:
    """A program that holds a key, or believes that it does."""

    name: str
    token: int
    steps: Sequence[Step]
    facts: list[Fact] = field(default_factory=list)
    """The facts of its committed transactions."""
    is_fenced: bool = False
    must_retry: bool = False
    _next: int = 0
    _began_at: int | None = None
    _uncommitted: list[Fact] = field(default_factory=list)

    @property
    def has_steps(self) -> bool:
        return self._next < len(self.steps)

    @property
    def next_name(self) -> str:
        return next(f"{self.name} {s.name}" for s in self.steps[self._next :] if s is not BEGIN)

    def take_step(self, session: Session) -> None:
        """Run the next step, and react to its result as the page says."""
        try:
            if self.steps[self._next] is BEGIN:
                self._began_at = self._next
                self._run_next(session)
            self._run_next(session)
        except Conflict:
            self.must_retry = True
            self._roll_back(session, self._next if self._began_at is None else self._began_at)
        except (Fenced, Duplicate) as error:
            self.is_fenced = isinstance(error, Fenced)
            self._roll_back(session, len(self.steps))

    def _run_next(self, session: Session) -> None:
        step = self.steps[self._next]
        if fact := step.run(session):
            self._uncommitted.append(fact)
        self._next += 1
        if step is COMMIT or self._began_at is None:
            self.facts += self._uncommitted
            self._uncommitted, self._began_at = [], None

    def _roll_back(self, session: Session, next_step: int) -> None:
        session.roll_back()
        self._uncommitted, self._began_at, self._next = [], None, next_step


@dataclass
class Order:
    """One run of all holders to their end."""

    holders: Sequence[Holder]
    steps: list[str] = field(default_factory=list)
    has_waited: bool = False
    has_retried: bool = False


def every_order(
    start: Callable[[], Sequence[Holder]], sessions: Sequence[Session], observer: Session
) -> Iterator[Order]:
    """Yield each order after running it. `start` resets the data and returns new holders."""
    with ThreadPoolExecutor(len(sessions)) as threads:
        untried: list[list[int]] = [[]]
        while untried:
            beginning = untried.pop()
            run = _Run(start(), sessions, observer, threads)
            for number in beginning:
                assert number in run.ready(), f"{run.order.steps} ended differently before"
                run.step(number)
            taken = list(beginning)
            while ready := run.ready():
                untried += [[*taken, other] for other in ready[1:]]
                taken.append(ready[0])
                run.step(ready[0])
            run.retry()
            yield run.order


class _Run:
    def __init__(
        self,
        holders: Sequence[Holder],
        sessions: Sequence[Session],
        observer: Session,
        threads: ThreadPoolExecutor,
    ) -> None:
        self.order = Order(holders)
        self._sessions = sessions
        self._observer = observer
        self._threads = threads
        self._running: dict[int, Future[None]] = {}

    def ready(self) -> list[int]:
        """Return the numbers of the holders that can take a step."""
        return [
            number
            for number, holder in enumerate(self.order.holders)
            if number not in self._running and holder.has_steps and not holder.must_retry
        ]

    def step(self, number: int) -> None:
        holder = self.order.holders[number]
        self.order.steps.append(holder.next_name)
        self._running[number] = self._threads.submit(holder.take_step, self._sessions[number])
        give_up = time.monotonic() + PATIENCE_S
        while self._running:
            assert time.monotonic() < give_up, f"{self.order.steps} neither ends nor waits"
            ended, _ = wait(self._running.values(), 0.002, FIRST_COMPLETED)
            for future in ended:
                future.result()
            self._running = {n: f for n, f in self._running.items() if f not in ended}
            # If two are waiting, they are in a deadlock, which the server will end.
            if not ended and len(self._running) == 1:
                (last,) = self._running
                if self._observer.sees_waiting(self._sessions[last]):
                    self.order.has_waited = True
                    return

    def retry(self) -> None:
        """Finish the holders whose transactions the database rolled back.

        They go last, because an earlier retry equals an order in which the transaction began then.
        """
        assert not self._running, f"{self.order.steps} left a holder waiting"
        for number, holder in enumerate(self.order.holders):
            self.order.has_retried |= holder.must_retry
            holder.must_retry = False
            while holder.has_steps:
                self.step(number)
                assert not holder.must_retry, f"{self.order.steps} conflicts with nobody"
