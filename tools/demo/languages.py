"""Demonstrates queueing: clients in every available language take turns holding a key.

The demo starts its own server. It prints one line per event and one column per client, so you can
see who holds the ticket. The exit code is 0 if the clients acquired the key in FIFO order and the
tokens were strictly increasing.
"""

import argparse
import sys
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from ticketing_conformance.adapters.languages import Language, load_languages
from ticketing_conformance.adapters.process import Adapter, AdapterBroken
from ticketing_conformance.adapters.values import Value
from ticketing_server.testing import ServerThread

KEY = "orders/42"
CLIENTS_MIN = 4
TURNS = 2
HOLD_SECONDS = 0.25
BUILD_SECONDS = 20.0
"""The time limit for building one client, kept short so that the demo starts quickly."""
ALL_BUILDS_SECONDS = 45.0


class DemoError(Exception):
    """A client did not behave as the demo expected."""


@dataclass
class Guest:
    """A client in the queue."""

    name: str
    adapter: Adapter
    turns: int = TURNS

    def ask(self, verb: str, **fields: Value) -> dict[str, Value]:
        """Send a command to the client and return the response fields."""
        answer = self.adapter.ask(verb, fields)
        if answer.status != "ok":
            raise DemoError(f"{self.name}: {verb}: {answer.text()}")
        return answer.fields

    def queue_up(self) -> None:
        """Start waiting for the key."""
        self.turns -= 1
        self.ask("acquire", key=KEY.encode(), detach=1, **{"as": "t"})


@dataclass
class Board:
    """A table with one column per client and one row per event."""

    names: list[str]
    queue: list[str] = field(default_factory=list)
    began: float = field(default_factory=time.monotonic)

    def __post_init__(self) -> None:
        self._width = max(9, *map(len, self.names)) + 1
        self._print("time", self.names, "token")

    def show(self, holder: str = "", token: str = "") -> None:
        """Print who holds the key, and where the others are in the queue."""
        cells = [
            "HOLDS"
            if name == holder
            else f"waits {self.queue.index(name) + 1}"
            if name in self.queue
            else "."
            for name in self.names
        ]
        self._print(f"{time.monotonic() - self.began:.2f}s", cells, token)

    def _print(self, first: str, cells: list[str], last: str) -> None:
        line = f"{first:<7}" + "".join(f"{cell:<{self._width}}" for cell in cells) + last
        if sys.stdout.isatty():
            line = line.replace("HOLDS", "\033[1;32mHOLDS\033[0m")
        print(line.rstrip(), flush=True)


def at_hand(languages: Sequence[Language]) -> tuple[list[Language], list[str]]:
    """Build the client for each language.

    Return the languages that are ready to use, and a message explaining why each of the others was
    skipped.
    """
    ready, left_out = [], []
    until = time.monotonic() + ALL_BUILDS_SECONDS
    for language in languages:
        reason = language.missing_toolchain()
        if not reason and language.build:
            print(f"building the client for {language.language} …", file=sys.stderr, flush=True)
            seconds = min(BUILD_SECONDS, max(2.0, until - time.monotonic()))
            quick = replace(language, build=language.demo_build or language.build)
            reason = quick.build_adapter(seconds)
        if reason:
            left_out.append(f"{language.language} was left out: {reason}")
        else:
            ready.append(language)
    return ready, left_out


def seat(languages: Sequence[Language], url: str) -> list[Guest]:
    """Connect one client per language.

    If there are fewer than `CLIENTS_MIN` languages, some are used more than once.
    """
    guests: list[Guest] = []
    try:
        while len(guests) < max(CLIENTS_MIN, len(languages)):
            times, at = divmod(len(guests), len(languages))
            language = languages[at]
            name = f"{language.name} {times + 1}" if times else language.name
            guests.append(Guest(name, language.start()[0]))
            guests[-1].ask("open", api=language.apis[-1], url=url.encode(), name=name.encode())
    except BaseException:
        dismiss(guests)
        raise
    return guests


def dismiss(guests: Sequence[Guest]) -> None:
    """Stop the client processes."""
    for guest in guests:
        if guest.adapter.alive:
            guest.adapter.stop()


def take_turns(guests: Sequence[Guest]) -> int:
    """Have each client acquire the key a few times, and return the number of grants."""
    board = Board([guest.name for guest in guests])
    line: deque[Guest] = deque()
    tokens = [0]

    def queue_up(guest: Guest) -> None:
        guest.queue_up()
        line.append(guest)
        board.queue.append(guest.name)

    for guest in guests:
        queue_up(guest)
        time.sleep(0.05)  # so that the requests reach the server in this order
    board.show()
    while line:
        # Wait for the client at the head of the queue to get the key. If the server grants the key
        # out of order, this wait times out.
        holder = line.popleft()
        board.queue.pop(0)
        token = holder.ask("await", timeout_ms=10_000, **{"as": "t"})["token"]
        if not isinstance(token, int) or token <= tokens[-1]:
            raise DemoError(f"{holder.name} got the token {token!r} after {tokens[-1]}")
        tokens.append(token)
        board.show(holder.name, str(token))
        time.sleep(HOLD_SECONDS)
        holder.ask("release", ticket="t")
        if holder.turns:
            queue_up(holder)
    return len(tokens) - 1


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the demo."""
    languages = load_languages()
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--only", nargs="+", choices=list(languages), metavar="LANGUAGE", help="only these clients"
    )
    only = parser.parse_args(arguments).only
    chosen = [each for each in languages.values() if not only or each.name in only]
    ready, left_out = at_hand(chosen)
    if not ready:
        print("\n".join(left_out), file=sys.stderr)
        return 1
    with ServerThread() as server:
        try:
            guests = seat(ready, server.url)
            print(f"A server listens on {server.url}; {len(guests)} clients queue for {KEY!r}.\n")
            try:
                grants = take_turns(guests)
            finally:
                dismiss(guests)
        except (AdapterBroken, DemoError) as error:
            print(f"the demo failed: {error}", file=sys.stderr)
            return 1
    print(f"\n{grants} grants, one holder at a time, in the order of the queue, tokens rising.")
    if left_out:
        print("\n".join(left_out))
        print("To build a client without a time limit: ./nox -s conformance -- --only LANGUAGE")
    return 0


if __name__ == "__main__":
    sys.exit(main())
