"""Finds and starts Redis and Valkey, in versions that have a compare-and-delete command."""

import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from statistics import median

from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import free_ports
from ticketing_spec.own_tools import PROGRAMS

from measure import load, servers
from measure.figure import in_turns, requests_per_s
from measure.servers import BenchError, Running
from tools.builds import toolchains

MISSING = (
    "REDIS OR VALKEY IS MISSING: the rows that compare with them are left out.\n"
    "Put redis-server 8.4 or newer and valkey-server 9 or newer on the PATH, or install\n"
    "micromamba, which fetches both from conda-forge. Then run again."
)


@dataclass(frozen=True, slots=True)
class Kind:
    """Redis or Valkey."""

    name: str
    program: str
    tool: str
    """The name under which `nox -s toolchains` installs the program."""
    unlock: str
    since: tuple[int, int]
    """The first version that has the command `unlock`."""


REDIS = Kind("Redis", "redis-server", "redis-server8", "DELEX", (8, 4))
VALKEY = Kind("Valkey", "valkey-server", "valkey-server", "DELIFEQ", (9, 0))
KINDS = (REDIS, VALKEY)


def find(kind: Kind) -> tuple[str, str] | None:
    """Return the path and version of an installed server that is new enough."""
    for program in filter(None, map(shutil.which, (kind.program, str(PROGRAMS / kind.tool)))):
        said = subprocess.check_output([program, "--version"], text=True, timeout=30)
        found = re.match(rf"{kind.name} server v=((\d+)\.(\d+)\S*)", said)
        if found and (int(found[2]), int(found[3])) >= kind.since:
            return program, found[1]
    return None


def versions() -> str:
    """Return both servers' versions, or "" if one is missing and micromamba can't install it."""
    names = []
    for kind in KINDS:
        if not find(kind) and shutil.which("micromamba"):
            toolchains.run_command(next(t for t in toolchains.TOOLS if t.probe == kind.tool))
        if not (found := find(kind)):
            return ""
        names.append(f"{kind.name} {found[1]}")
    return ", ".join(names)


@contextmanager
def running(kind: Kind, disk: Path | None = None) -> Iterator[Running]:
    """Start a server in memory and on one core, or one that syncs each write to `disk`."""
    if not (found := find(kind)):
        raise BenchError(MISSING)
    [port] = free_ports(1)
    with tempfile.TemporaryDirectory(dir=disk) as folder:
        command = [found[0], "--port", str(port), "--bind", "127.0.0.1", "--dir", folder]
        command += [
            "--save",
            "",
            "--appendonly",
            "yes" if disk else "no",
            "--appendfsync",
            "always",
        ]
        cpus = None if disk else {servers.SERVER_CPU}
        log = Path(folder) / "log"
        with servers.process(command, log, clean_environment(), cpus) as server:
            servers.wait_for_port(server, log, port)
            yield Running("redis", port, server.pid, kind.unlock)


@contextmanager
def both() -> Iterator[dict[str, Running]]:
    """Start both servers, and yield them by name."""
    with ExitStack() as stack:
        yield {kind.name: stack.enter_context(running(kind)) for kind in KINDS}


@cache
def faster(**options: int) -> Kind:
    """Return the server that is faster under this load, by default on one connection."""
    short = {"connections": 1, "seconds": 0.3, "warmup": 0.1, **options}
    with both() as peers:
        sides = {name: partial(load.run, peer, **short) for name, peer in peers.items()}
        rounds = list(in_turns(sides, 3))
    return max(KINDS, key=lambda kind: median(requests_per_s(each[kind.name]) for each in rounds))
