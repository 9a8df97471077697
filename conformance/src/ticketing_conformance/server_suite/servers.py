"""The servers under test: processes that the suite starts, or a server that is already running."""

import os
import shutil
import signal
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from ticketing_server.testing import ServerBroken

from ticketing_conformance.peers.real_server import RealServer
from ticketing_conformance.server_suite.raw import LABEL, SPEC, RawClient, Target

SECRET = b"correct horse battery staple"
PROGRAM = RealServer.command()
"""The command that starts the reference server. Use --server-program to override it."""
V3_FLAGS = ["--listen-v3=127.0.0.1:0"]
"""The flags that turn on version 3. --without-v3 removes them."""


@dataclass
class Server:
    """The addresses and secret for a server under test."""

    tcp: Target
    secret: bytes
    v3: Target | None = None
    unix: Target | None = None

    def client(
        self,
        *,
        target: Target | None = None,
        secret: bytes | None = None,
        client_id: int | None = None,
        connection: int = 1,
        first_id: int = 1,
        hello: bool = True,
        label: bytes = LABEL,
        version: int = SPEC.version,
    ) -> RawClient:
        """Return a raw client connected to this server. The caller must close the client."""
        client = RawClient(
            target or self.tcp,
            self.secret if secret is None else secret,
            client_id=client_id,
            connection=connection,
            first_id=first_id,
            label=label,
            version=version,
        )
        if hello:
            try:
                client.hello()
            except BaseException:
                client.close()
                raise
        return client


@dataclass
class StartedServer(Server):
    """A reference server started by the test suite."""

    running: RealServer = field(kw_only=True)
    folder: Path = field(kw_only=True)
    """The directory that contains the server's Unix socket and files."""

    @property
    def pid(self) -> int:
        return int(self.running.values("pid")[0])

    def in_proc(self, name: str) -> Path:
        """Return one of the server's entries in /proc, or skip the test if the system has none."""
        if not Path("/proc/self/status").exists():
            pytest.skip("this system has no /proc")
        return Path(f"/proc/{self.pid}/{name}")

    def rss_bytes(self) -> int:
        """Return the resident memory of the server process, in bytes."""
        pages = int(self.in_proc("statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE")

    def log(self) -> str:
        return self.running.tail()

    def signal(self, number: signal.Signals) -> None:
        self.running.send_signal(number)

    def wait(self) -> int:
        """Wait for the server process to exit, and return its exit code."""
        return self.running.wait()

    def stop(self) -> None:
        """Kill the server and delete its files.

        Raises ServerBroken if the server had already crashed.
        """
        crash = self.running.crash()
        self.running.close()
        shutil.rmtree(self.folder, ignore_errors=True)
        if crash:
            raise ServerBroken(crash)


def start_server(
    *flags: str,
    secret: bytes = SECRET,
    secret_file: str | None = None,
    access_file: str | None = None,
    durable: bool = False,
) -> StartedServer:
    """Start the reference server with the given flags, and wait until it is ready.

    The server listens on a loopback port and a Unix socket, plus a second loopback port for version
    3 clients.
    """
    folder = Path(tempfile.mkdtemp(prefix="ticketing-suite-"))
    all_flags = [*V3_FLAGS, *flags]
    if secret_file is not None:
        (folder / "secrets").write_text(secret_file)
        all_flags.append(f"--secret-file={folder / 'secrets'}")
    if access_file is not None:
        (folder / "access").write_text(access_file, encoding="utf-8")
        all_flags.append(f"--access-file={folder / 'access'}")
    if durable:
        all_flags.append(f"--data-dir={folder / 'data'}")
    environment = {"TICKETING_SECRET": "" if secret_file else secret.decode()}
    listen = f"127.0.0.1:0,unix:{folder / 'socket'}"
    try:
        running = RealServer(all_flags, environment, PROGRAM, listen=listen)
        running.start()
    except BaseException:
        shutil.rmtree(folder, ignore_errors=True)
        raise
    targets = [parse_target(text) for text in running.values("listen")]
    return StartedServer(
        tcp=next(target for target in targets if target.port),
        secret=secret,
        v3=next(map(parse_target, running.values("listen-v3")), None),
        unix=next(target for target in targets if target.path),
        running=running,
        folder=folder,
    )


def given_server(address: str, secret: bytes, v3: str | None, unix: str | None) -> Server:
    """Return the running server specified on the command line."""
    return Server(
        tcp=parse_target(address),
        secret=secret,
        v3=parse_target(v3) if v3 else None,
        unix=Target(path=unix) if unix else None,
    )


def parse_target(text: str) -> Target:
    """Parse `host:port`, `[v6]:port` or `unix:/path`, raising ValueError on other input."""
    if text.startswith("unix:"):
        return Target(path=text.removeprefix("unix:"))
    host, colon, port = text.rpartition(":")
    if not colon or not port.isdecimal():
        raise ValueError(f"an address must be host:port, [v6]:port or unix:/path (got {text!r})")
    return Target(host=host.strip("[]"), port=int(port))
