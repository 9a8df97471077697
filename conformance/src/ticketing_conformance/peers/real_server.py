"""Runs the server under test, reads its metrics and detects crashes."""

import re
import signal
import socket
import sys
from collections.abc import Mapping, Sequence

from ticketing_server.testing import ServerProcess

from ticketing_conformance.peers.scripted_server import reserve_port

_KEPT_ADDRESSES = ("listen", "http-listen")
_SAMPLE = re.compile(r"([a-z_]+)(?:\{(.*)\})? (\S+)")


class RealServer(ServerProcess):
    """A process that runs the server under test. Not thread-safe."""

    def __init__(
        self,
        flags: Sequence[str],
        environment: Mapping[str, str],
        program: Sequence[str] | None = None,
        **settings: str,
    ) -> None:
        """Store the settings. If given, `program` is run instead of the reference server."""
        super().__init__("", environment, **settings)
        self.program = list(program or self.program)
        self.arguments = list(flags)
        self._exit_expected = False
        self._reserved: list[socket.socket] = []
        if sys.platform == "linux":
            for name in _KEPT_ADDRESSES:
                self._flags[name] = ",".join(map(self._reserve, self._flags[name].split(",")))

    def _reserve(self, address: str) -> str:
        """Replace port 0 with a reserved port, which nobody else can take during a restart."""
        host, _, port = address.rpartition(":")
        if port != "0":
            return address
        family = socket.AF_INET6 if host.startswith("[") else socket.AF_INET
        self._reserved.append(reserve_port(family, host.strip("[]")))
        return f"{host}:{self._reserved[-1].getsockname()[1]}"

    def wait_ready(self) -> None:
        super().wait_ready()
        self._exit_expected = False
        # Remember the bound addresses, so that clients can still reach the server after a restart.
        for name in _KEPT_ADDRESSES:
            if addresses := self.values(name):
                self._flags[name] = ",".join(addresses)

    def send_signal(self, number: signal.Signals) -> None:
        self._exit_expected |= number in (signal.SIGTERM, signal.SIGINT, signal.SIGKILL)
        super().send_signal(number)

    def wait(self) -> int:
        self._exit_expected = True
        return super().wait()

    def kill(self) -> None:
        self._exit_expected = True
        super().kill()

    def close(self) -> None:
        super().close()
        while self._reserved:
            self._reserved.pop().close()

    def crash(self) -> str:
        """Return a crash report with the tail of the log, or "" if the server didn't crash."""
        if self.process is None or self.alive or self._exit_expected:
            return ""
        return f"the server exited unexpectedly with code {self.process.returncode}: {self.tail()}"

    def tail(self) -> str:
        """Return the end of the log."""
        return self.log[-4000:] if self._log_path.exists() else ""

    def metrics(self) -> dict[tuple[str, str], float]:
        """Return all metric values, keyed by name and labels."""
        found = {}
        for line in self.get("/metrics").splitlines():
            if sample := _SAMPLE.fullmatch(line):
                found[sample[1], sample[2] or ""] = float(sample[3])
        return found

    def metric(self, name: str, labels: str = "") -> int:
        """Return the sum of a metric over all series whose labels contain `labels`."""
        return total(self.metrics(), name, labels)

    def holdings(self) -> tuple[int, int]:
        """Return the number of tickets and the number of waiters."""
        found = self.metrics()
        return total(found, "ticketing_tickets"), total(found, "ticketing_waiters")


def total(metrics: Mapping[tuple[str, str], float], name: str, labels: str = "") -> int:
    """Return the sum of a metric over all series whose labels contain `labels`."""
    return int(sum(value for (n, of), value in metrics.items() if n == name and labels in of))
