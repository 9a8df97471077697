"""Measures how much memory a ticket, a waiter and a connection cost a server in memory mode.

Each figure is the growth of a fresh server's resident memory, divided by the number of items added.
"""

import argparse
import re
import resource
import ssl
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import ServerProcess

from bench.measure import release_build
from bench.soak.herd import tls_settings
from bench.soak.raw_client import Connection, acquire, gates, long_reader, long_set

_BATCH = 100
_CONNECTIONS = 1_000
REQUESTS: dict[str, tuple[int, Callable[[int], bytes]]] = {
    "ticket for a short key": (60_000, lambda n: acquire(1_000 + n, b"orders/%09d" % n)),
    "ticket at worst": (60_000, long_reader),
    "waiter for a short key": (60_000, lambda n: acquire(1_000 + n, b"k", wait_ms=600_000)),
    "waiter at worst": (15_000, long_set),
}
"""How many of each kind of request are sent, and the function that encodes them."""


def memory_of(pid: int, field: str = "VmRSS") -> int:
    """Return a figure from a process's status in bytes, or 0 if the process has ended."""
    try:
        found = re.search(rf"{field}:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    except OSError:
        return 0
    return 1024 * int(found[1]) if found else 0


@contextmanager
def _serving(table: str, **settings: str) -> Iterator[ServerProcess]:
    with closing(ServerProcess(env=None, keepalive="1h", **settings)) as server:
        if table == "ticketingd":
            server.program = [release_build.program()]
        else:
            server.arguments = ["--engine", table]
        server.start()
        yield server


def cost_of_requests(table: str, count: int, encode: Callable[[int], bytes]) -> int:
    """Return the bytes that the server keeps for each request."""
    with _serving(table) as server, closing(Connection(server.address, 1)) as client:
        client.send_batch([*gates(), acquire(999, b"k")])
        before = memory_of(server.pid)
        for first in range(0, count, _BATCH):
            replies = client.send_batch(map(encode, range(first, first + _BATCH)))
            if set(replies) - {c.REPLY_GRANTED}:
                raise ConnectionError(f"the server refused requests: {replies}")
        return (memory_of(server.pid) - before) // count


def cost_of_connections(table: str, tls: dict[str, str]) -> tuple[int, int]:
    """Return the resident bytes and the address space of an idle connection."""
    trust = ssl.create_default_context(cafile=tls["tls_cert"]) if tls else None
    with _serving(table, **tls) as server, ExitStack() as stack:
        Connection(server.address, 1, tls=trust).close()
        before = memory_of(server.pid), memory_of(server.pid, "VmSize")
        for number in range(_CONNECTIONS):
            stack.enter_context(closing(Connection(server.address, 2 + number, tls=trust)))
        after = memory_of(server.pid), memory_of(server.pid, "VmSize")
    return (after[0] - before[0]) // _CONNECTIONS, (after[1] - before[1]) // _CONNECTIONS


def main() -> None:
    """Print the costs for the chosen lock tables."""
    parser = argparse.ArgumentParser(prog="bench.soak.memory_costs", description=__doc__)
    parser.add_argument("tables", nargs="+", choices=("python", "native", "ticketingd"))
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    for table in parser.parse_args().tables:
        with _serving(table) as server:
            print(f"{table:10} {'empty server':24} {memory_of(server.pid):10,} bytes")
        for name, (count, encode) in REQUESTS.items():
            print(f"{table:10} {name:24} {cost_of_requests(table, count, encode):10,} bytes")
        with tls_settings("ecdsa") as tls:
            for name, files in (("connection", {}), ("connection with TLS", tls)):
                resident, reserved = cost_of_connections(table, files)
                print(f"{table:10} {name:24} {resident:10,} bytes, {reserved:,} of address space")


if __name__ == "__main__":
    main()
