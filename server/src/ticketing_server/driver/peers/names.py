"""Resolves a peer's host name, so that slow or failing DNS doesn't keep nodes apart."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress

from ticketing_server.driver.descriptors import explain
from ticketing_server.driver.threads import NO_THREAD, try_start
from ticketing_server.settings.addresses import Address

FRESH_S = 0.25
"""How long a new look-up may delay dialling, if an earlier answer is known."""
SLOW_S = 1.0
"""A look-up is logged if it takes longer than this."""
AWAITED_S = 10.0
"""How long the first look-up keeps a node from being ready. A silent name server costs 5 s."""

type _Answer = tuple[str, ...] | str
"""The IP addresses, or the reason why there are none."""


class Unresolved(Exception):
    """Raised if a look-up fails, and no earlier answer is known."""


class PeerName:
    """A peer's host name and its last known addresses. Use it only from one event loop."""

    def __init__(self, address: Address, warn: Callable[[str], None]) -> None:
        """`address` may also be an IP address. `warn` logs a problem with DNS."""
        self._address = address
        self._warn = warn
        self._known: tuple[str, ...] = ()
        self._failure = ""
        self._running: asyncio.Future[None] | None = None
        self._warned: set[str] = set()
        self._awaited_until_s = 0.0

    def is_awaited(self, now_s: float) -> bool:
        """Return whether the first look-up is running, and may be expected to end soon."""
        return now_s < self._awaited_until_s

    async def addresses(self) -> tuple[str, ...]:
        """Return the IP addresses to dial, or raise Unresolved.

        Start a look-up unless one is running. If it is slow or fails, return the last answer. A
        late answer is kept for the next call.
        """
        if not self._address.is_name:
            return (self._address.host,)
        if self._running is None or self._running.done():
            self._running = self._look_up()
            await asyncio.wait([self._running], timeout=FRESH_S)
        if not self._known:
            await asyncio.wait([self._running])
        if not self._known:
            raise Unresolved(self._failure)
        return self._known

    def _look_up(self) -> asyncio.Future[None]:
        loop = asyncio.get_running_loop()
        ended: asyncio.Future[None] = loop.create_future()
        subject = f"the DNS look-up of {self._address.host}"
        slow = f"{subject} is taking over {SLOW_S:g} s; check the name servers"
        begun_s = loop.time()
        if self._running is None:
            self._awaited_until_s = begun_s + AWAITED_S
        timer = loop.call_later(SLOW_S, self._warn_once, slow)

        def end(answer: _Answer) -> None:
            timer.cancel()
            ended.set_result(None)
            self._awaited_until_s = 0.0
            if isinstance(answer, str):
                self._failure = f"{subject} failed: {answer}"
                if self._known:
                    last = ", ".join(self._known)
                    self._warn_once(f"{self._failure}; using the last answer, {last}")
            else:
                self._known = answer
                if loop.time() - begun_s < SLOW_S:
                    self._warned.clear()

        def work() -> None:
            answer = _resolve(self._address.host)
            with suppress(RuntimeError):  # The event loop may have been closed.
                loop.call_soon_threadsafe(end, answer)

        # A look-up can't be cancelled, so it needs a daemon thread, which doesn't delay the exit.
        if try_start("dns", work) is None:
            end(NO_THREAD)
        return ended

    def _warn_once(self, text: str) -> None:
        if text not in self._warned:
            self._warned.add(text)
            self._warn(text)


def _resolve(host: str) -> _Answer:
    try:
        infos = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError as error:
        return explain(error)
    except ValueError as error:
        return str(error)
    found = []
    for *_, address in infos:
        # A link-local IPv6 address is usable only with its scope.
        scope_id = address[3] if len(address) == 4 else 0
        found.append(f"{address[0]}%{scope_id}" if scope_id else str(address[0]))
    return tuple(dict.fromkeys(found))
