"""The `server …` script commands, which control real servers and read their metrics."""

import signal
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ticketing_server.testing import ServerBroken

from ticketing_conformance.peers.real_server import RealServer, total
from ticketing_conformance.peers.server_pool import ServerPool
from ticketing_conformance.script.context import SECRET, Arguments, Context, RunBroken, StepFailed

EMPTY_SECONDS = 10.0
POLL_SECONDS = 0.02
SIGNALS = {"hup": signal.SIGHUP, "term": signal.SIGTERM, "stop": signal.SIGSTOP}


class ServerVerbs:
    """Implements the `server …` script commands, and manages a test case's real servers."""

    def __init__(self, context: Context, pool: ServerPool) -> None:
        self._context = context
        self._pool = pool
        self._servers: dict[str, RealServer] = {}

    def do(self, arguments: Arguments) -> dict[str, Any]:
        """Execute one step of a test script, and return its result fields."""
        word = arguments.word(0, "what to do")
        method = getattr(self, f"_do_{word}", None)
        if method is None:
            raise StepFailed(f"server has no verb {word}")
        try:
            result: dict[str, Any] = method(arguments) or {}
        except ServerBroken as error:
            raise RunBroken(str(error)) from None
        arguments.finish()
        return result

    def _server(self, arguments: Arguments) -> RealServer:
        name = arguments.words[1] if len(arguments.words) > 1 else "s"
        if name not in self._servers:
            raise StepFailed(f"there is no server {name}")
        return self._servers[name]

    def _do_start(self, arguments: Arguments) -> dict[str, Any]:
        """Start a server: `server start as=s keepalive=1s unix=1 tls_cert={certs.cert} …`."""
        name = arguments.text("as", "s")
        environment: dict[str, str] = {}
        secret = arguments.data("secret", SECRET)
        if not arguments.has("secret_file") and secret != b"none":
            environment["TICKETING_SECRET"] = secret.decode("ascii")
        listen = arguments.text("listen", "127.0.0.1:0")
        if arguments.integer("unix", 0):
            listen = f"unix:{self._context.directory / f'{name}.sock'}"
        flags = [
            f"--{flag.replace('_', '-')}={value.decode() if isinstance(value, bytes) else value}"
            for flag, value in sorted(arguments.rest().items())
        ]
        server = self._pool.take(flags, environment, listen)
        self._context.closers.append(lambda: self._pool.give_back(server))
        self._servers[name] = server
        return self._publish(name, server)

    def _publish(self, name: str, server: RealServer) -> dict[str, Any]:
        # If the server's ready file lists a name more than once, use the first value.
        values = {key.replace("-", "_"): value for key, value in reversed(server.ready)}
        values["address"] = values["listen"].removeprefix("unix:")
        values["port"] = values["address"].rpartition(":")[2]
        self._context.variables[name] = values
        self._context.variables["url"] = values["url"]
        return values

    def _do_kill(self, arguments: Arguments) -> None:
        self._server(arguments).kill()

    def _do_stop(self, arguments: Arguments) -> dict[str, Any]:
        return {"code": self._server(arguments).terminate()}

    def _do_wait(self, arguments: Arguments) -> dict[str, Any]:
        return {"code": self._server(arguments).wait()}

    def _do_again(self, arguments: Arguments) -> dict[str, Any]:
        """Restart a stopped server at the same address."""
        server = self._server(arguments)
        server.start()
        return self._publish(arguments.words[1] if len(arguments.words) > 1 else "s", server)

    def _do_signal(self, arguments: Arguments) -> None:
        """Send a signal: `server signal s name=hup`."""
        name = arguments.text("name")
        if name not in SIGNALS:
            raise StepFailed(f"the signal must be one of {', '.join(SIGNALS)} (got {name})")
        self._server(arguments).send_signal(SIGNALS[name])

    def _do_freeze(self, arguments: Arguments) -> None:
        self._server(arguments).send_signal(signal.SIGSTOP)

    def _do_thaw(self, arguments: Arguments) -> None:
        self._server(arguments).send_signal(signal.SIGCONT)

    def _do_empty(self, arguments: Arguments) -> None:
        """Wait until the server has no tickets and no waiters."""
        server = self._server(arguments)
        seconds = arguments.integer("within_ms", int(EMPTY_SECONDS * 1000)) / 1000
        deadline = time.monotonic() + self._context.seconds_left(seconds)
        while (held := server.holdings()) != (0, 0):
            if time.monotonic() > deadline:
                raise StepFailed(
                    f"there are still {held[0]} tickets and {held[1]} waiters after {seconds:g} s"
                )
            time.sleep(POLL_SECONDS)

    def _do_has(self, arguments: Arguments) -> None:
        """Wait until the server's metrics have the values specified in the step.

        Example: `server has s tickets=1 detached=0`.
        """
        server = self._server(arguments)
        seconds = arguments.integer("within_ms", int(EMPTY_SECONDS * 1000)) / 1000
        deadline = time.monotonic() + self._context.seconds_left(seconds)
        wanted = {name: int(value) for name, value in arguments.rest().items()}
        while True:
            metrics = server.metrics()
            found = {name: self._count(metrics, name) for name in wanted}
            if found == wanted:
                return
            if time.monotonic() > deadline:
                raise StepFailed(f"the server has {found} after {seconds:g} s, expected {wanted}")
            time.sleep(POLL_SECONDS)

    def _count(self, metrics: Mapping[tuple[str, str], float], name: str) -> int:
        if name == "tickets":
            return total(metrics, "ticketing_tickets")
        if name == "connections":
            return total(metrics, "ticketing_connections")
        if name in ("attached", "detached", "held_back"):
            return total(metrics, "ticketing_waiters", f'state="{name}"')
        if name == "waiters":
            return total(metrics, "ticketing_waiters")
        raise StepFailed(f"server has no count {name}")

    def _do_metric(self, arguments: Arguments) -> dict[str, Any]:
        r"""Return the sum of a metric: `server metric s name=… labels="op=\"acquire\""`."""
        server = self._server(arguments)
        return {"value": server.metric(arguments.text("name"), arguments.text("labels", ""))}

    def _do_logged(self, arguments: Arguments) -> None:
        """Wait until the server's log contains a string: `server logged s text="auth_failed"`."""
        server = self._server(arguments)
        text = arguments.text("text")
        deadline = time.monotonic() + self._context.seconds_left(EMPTY_SECONDS)
        while text not in server.tail():
            if time.monotonic() > deadline:
                raise StepFailed(
                    f"the log does not contain {text!r}; it ends with: {server.tail()[-500:]}"
                )
            time.sleep(POLL_SECONDS)

    def _do_file(self, arguments: Arguments) -> dict[str, Any]:
        r"""Write a file that a flag can refer to: `server file as=f text="new abc\nold def\n"`."""
        name = arguments.text("as", "f")
        path: Path = self._context.directory / name
        path.write_bytes(arguments.data("text", b""))
        values = {"path": str(path)}
        self._context.variables[name] = values
        return values
