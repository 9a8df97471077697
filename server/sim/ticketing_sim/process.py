"""The base class for simulated programs, which can be suspended and killed."""

from collections.abc import Callable
from random import Random
from typing import Any

from ticketing_sim.schedule import US, Clock, Schedule

_LATER = 0.3
"""The probability of a short delay between queued calls when a suspended program resumes."""
_TURN_NS = 250 * US


class Process:
    """A simulated program. Input is queued while the program is suspended."""

    def __init__(self, name: str, schedule: Schedule, clock: Clock, chance: Random) -> None:
        self.name = name
        self.chance = chance
        self.schedule = schedule
        self.clock = clock
        self.is_alive = True
        self.life = 0
        """The number of times the program has died.

        This is used to ignore calls that were scheduled before the program last died.
        """
        self.is_suspended = False
        self._catches_up = False
        """Whether the program has been resumed but still has calls in its queue."""
        self._waiting: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        self._next: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        """The calls that the program was about to make when it was suspended."""

    def do(self, call: Callable[..., None], *arguments: Any) -> None:
        """Run a function in this program.

        If the program is suspended, the call is queued until the program resumes.
        """
        if not self.is_alive:
            return
        if self.is_suspended or self._catches_up:
            self._waiting.append((call, arguments))
        else:
            call(*arguments)

    def do_next(self, call: Callable[..., None], *arguments: Any) -> None:
        """Schedule a call to run when the program resumes, ahead of the queued calls."""
        self._next.append((call, arguments))

    def later(self, delay_ns: int, name: str, call: Callable[..., None], *arguments: Any) -> None:
        """Run a function in this program after a delay, unless the program exits first."""
        self.schedule.after(
            delay_ns, f"{self.name} {name}", self._in_life, self.life, call, arguments
        )

    def at_local(
        self, local_ns: int, name: str, call: Callable[..., None], *arguments: Any
    ) -> None:
        """Call a function in this program when its local clock reaches `local_ns`."""
        when_ns = self.clock.true_ns(local_ns)
        self.schedule.at(when_ns, f"{self.name} {name}", self._in_life, self.life, call, arguments)

    def _in_life(self, life: int, call: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        if life != self.life or not self.is_alive:
            return
        if self.is_suspended:
            self._waiting.append((call, arguments))
        else:
            call(*arguments)

    def suspend(self) -> None:
        """Suspend the program. Its sockets still receive data."""
        self.is_suspended = True

    def resume(self) -> None:
        """Resume the program, starting with its queued calls."""
        self.is_suspended = False
        self._catch_up()

    def _catch_up(self) -> None:
        """Run the calls that were queued while the program was suspended.

        Short delays are inserted at random, to mimic a real program that needs several event loop
        iterations to read its sockets.
        """
        self._catches_up = False
        waiting, self._next, self._waiting = self._next + self._waiting, [], []
        for place, (call, arguments) in enumerate(waiting):
            if not self.is_alive:
                return
            is_later = place > 0 and self.chance.random() < _LATER
            if self.is_suspended or is_later:
                self._waiting = waiting[place:] + self._waiting
                if is_later and not self.is_suspended:
                    self._catches_up = True
                    self.later(_TURN_NS, "catch up", self._catch_up)
                return
            call(*arguments)

    def die(self) -> None:
        """Kill the program."""
        self.is_alive = False
        self.is_suspended = False
        self._catches_up = False
        self.life += 1
        self._waiting.clear()
        self._next.clear()
