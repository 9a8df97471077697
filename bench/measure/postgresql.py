"""Finds PostgreSQL, and starts a private server on loopback."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from secrets import token_hex
from signal import SIGQUIT

from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import free_ports

from measure import servers
from measure.clusters import Cluster
from measure.servers import BenchError
from tools.builds.toolchains import find_program

MISSING = (
    "POSTGRESQL IS MISSING: its row is left out. It needs initdb.\n"
    "Install it and run again:  ./nox -s toolchains -- bench"
)


def _program(name: str) -> str:
    if not (initdb := find_program("initdb")):
        raise BenchError(MISSING)
    return str(Path(initdb).resolve().with_name(name))


def version() -> str:
    """Return PostgreSQL's version, or "" if it isn't installed."""
    if not find_program("initdb"):
        return ""
    said = subprocess.check_output([_program("postgres"), "--version"], text=True, timeout=30)
    return said.split()[2]


@contextmanager
def running() -> Iterator[Cluster]:
    """Start a server with default settings. Advisory locks are in memory, so any disk will do."""
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root.
    # Without a password, every local user could run programs through the server.
    password = token_hex()
    [port] = free_ports(1)
    with tempfile.TemporaryDirectory(prefix="ticketing-bench-") as name:
        data, log = _create(Path(name), user, password), Path(name) / "log"
        address = ["-h127.0.0.1", f"-p{port}"]
        command = [_program("postgres"), f"-D{data}", *address, "--unix_socket_directories="]
        probe = [_program("pg_isready"), "--quiet", *address]
        with servers.process(
            command, log, clean_environment(), cpus=None, ended_by=SIGQUIT, user=user
        ) as server:
            # The port opens before the server admits clients.
            servers.wait_until(server, log, lambda: subprocess.call(probe, timeout=30) == 0)
            addresses, login = (f"127.0.0.1:{port}",), {"PGPASSWORD": password}
            yield Cluster("postgresql", addresses, (server.pid,), leader=0, variables=login)


def _create(folder: Path, user: str | None, password: str) -> Path:
    """Make a data directory in `folder`, and return its path."""
    data, password_file = folder / "data", folder / "password"
    password_file.write_text(password)
    if user:
        shutil.chown(folder, user)
        shutil.chown(password_file, user)
    command = [_program("initdb"), "--no-sync", "--no-locale", "--username=postgres"]
    command += ["--auth=scram-sha-256", f"--pwfile={password_file}", str(data)]
    subprocess.run(
        command, cwd=folder, user=user, stdout=subprocess.DEVNULL, timeout=120, check=True
    )
    return data
