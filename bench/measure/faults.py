"""The faults of the failures benchmark. Each is a context manager that lasts for one watch."""

import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from signal import SIGSTOP

from measure.namespaces import CLIENT_PORT, REMOTE, SLOTS, Nodes
from measure.servers import BenchError
from measure.slow_links import slow_links

PACKET_BYTES_MAX = 1400
ROUND_TRIP_S = 0.38
LOST_PERCENT = 10
RESTART_S_MAX = 20
FIRST_NAME_SERVER, SECOND_NAME_SERVER = "192.0.2.1", "192.0.2.2"


def _run(*words: str) -> str:
    return subprocess.run(words, stdout=subprocess.PIPE, text=True, timeout=30, check=True).stdout


@contextmanager
def slow_syncs(pids: Iterable[int], seconds: float) -> Iterator[None]:
    """Make every sync of these processes take longer by `seconds`."""
    calls = "fsync,fdatasync"
    attach = [f"--attach={pid}" for pid in pids]
    delay = [f"--trace={calls}", f"--inject={calls}:delay_exit={round(seconds * 1e6)}"]
    with subprocess.Popen(["strace", "-fqq", "--output=/dev/null", *delay, *attach]) as tracer:
        try:
            yield
            if tracer.poll():
                raise BenchError("strace could not attach to the nodes")
        finally:
            tracer.terminate()


def dns_answer(query: bytes, records: dict[str, str]) -> bytes:
    """Return the reply to a DNS query. `records` maps names to IPv4 addresses."""
    labels, at = [], 12
    while size := query[at]:
        labels.append(query[at + 1 : at + 1 + size].decode())
        at += 1 + size
    host = records.get(".".join(labels).lower())
    record = b""
    if host and query[at + 1 : at + 3] == b"\0\1":
        # An A record for the name in the question, with a time to live of 0.
        record = b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4" + socket.inet_aton(host)
    header = query[:2] + bytes((0x81, 0x80, 0, 1, 0, bool(record), 0, 0, 0, 0))
    return header + query[12 : at + 5] + record


def start_name_servers(nodes: Nodes, folder: Path) -> None:
    """Start two name servers that know the nodes, and point this mount namespace at them."""
    records = dict(zip(nodes.names, nodes.hosts, strict=True))

    def serve(server: socket.socket) -> None:
        while True:
            query, sender = server.recvfrom(512)
            server.sendto(dns_answer(query, records), sender)

    for address in (FIRST_NAME_SERVER, SECOND_NAME_SERVER):
        _run("ip", "addr", "add", address, "dev", "lo")
        for slot in SLOTS:
            route = ("route", "add", address, "via", nodes.network.gateway)
            _run(*nodes.network.inside(slot), "ip", *route)
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((address, 53))
        threading.Thread(target=serve, args=(server,), daemon=True).start()
    for name, text in (
        ("resolv.conf", f"nameserver {FIRST_NAME_SERVER}\nnameserver {SECOND_NAME_SERVER}\n"),
        ("nsswitch.conf", "hosts: files dns\n"),
    ):
        (folder / name).write_text(text, encoding="ascii")
        _run("mount", "--bind", str(folder / name), f"/etc/{name}")


@contextmanager
def _dropped(match: str, places: Sequence[Sequence[str]]) -> Iterator[None]:
    """Drop matching packets on arrival, so that the sender gets no error.

    `places` has the command prefix of each namespace. A fault that hits no packet is an error.
    """
    chain = f"chain input {{ type filter hook input priority 0; {match} counter drop; }}"
    for inside in places:
        _run(*inside, "nft", f"table inet fault {{ {chain}; }}")
    yield
    if all("packets 0 " in _run(*inside, "nft", "list table inet fault") for inside in places):
        raise BenchError(f"no packet matched `{match}`, so the fault had no effect")


@contextmanager
def _kill(nodes: Nodes, leader: int) -> Iterator[None]:
    nodes.processes[leader].kill()
    yield


@contextmanager
def _freeze(nodes: Nodes, leader: int) -> Iterator[None]:
    nodes.processes[leader].send_signal(SIGSTOP)
    yield


@contextmanager
def _cut_off(nodes: Nodes, leader: int) -> Iterator[None]:
    nodes.network.cut_all(leader)
    yield


def _hang_disk(nodes: Nodes, leader: int) -> AbstractContextManager[None]:
    return slow_syncs([nodes.processes[leader].pid], 600)


@contextmanager
def _restart_with_slow_dns(nodes: Nodes, leader: int) -> Iterator[None]:
    with _dropped(f"ip daddr {FIRST_NAME_SERVER}", [()]):
        deadline = 0.0
        for slot in sorted(SLOTS, key=lambda slot: slot == leader):
            while time.monotonic() < deadline and nodes.leader() is None:
                time.sleep(0.5)
            deadline = time.monotonic() + RESTART_S_MAX
            nodes.stop(slot)
            nodes.start(slot)
        yield


def _drop_large_packets(nodes: Nodes, leader: int) -> AbstractContextManager[None]:
    followers = [nodes.network.inside(slot) for slot in SLOTS if slot != leader]
    match = f"ip saddr {nodes.hosts[leader]} meta length gt {PACKET_BYTES_MAX}"
    return _dropped(match, [(), *followers])


def _delay_links(nodes: Nodes, _leader: int) -> AbstractContextManager[None]:
    return slow_links(nodes.network, SLOTS, ROUND_TRIP_S)


def _lose_packets(nodes: Nodes, _leader: int) -> AbstractContextManager[None]:
    match = f"ip saddr {{ {', '.join(nodes.hosts)} }} numgen random mod 100 < {LOST_PERCENT}"
    return _dropped(match, [nodes.network.inside(slot) for slot in SLOTS])


def _cut_remote_clients(nodes: Nodes, leader: int) -> AbstractContextManager[None]:
    return _dropped(f"ip saddr {nodes.network.addresses[REMOTE]}", [nodes.network.inside(leader)])


def _block_client_port(nodes: Nodes, leader: int) -> AbstractContextManager[None]:
    return _dropped(f"tcp dport {CLIENT_PORT}", [nodes.network.inside(leader)])


@dataclass(frozen=True, slots=True)
class Fault:
    """One row of the table."""

    title: str
    stage: Callable[[Nodes, int], AbstractContextManager[None]]
    """Takes the nodes and the leader's slot."""
    watch_s: int = 32
    burst: int = 0
    """The number of additional acquires that start together, once a second."""
    uses_dns: bool = False
    has_two_halves: bool = False
    """Whether the measured clients have an address of their own, and as many others run too."""
    round_trip_s: float = 0
    """The round trip between the nodes, from before the fault."""


FAULTS = {
    "killed": Fault("the leader is killed", _kill),
    "frozen": Fault("the leader is frozen", _freeze),
    "cut-off": Fault("the leader is cut off", _cut_off),
    "disk": Fault("the leader's disk hangs", _hang_disk),
    "dns": Fault(
        "the first name server is silent, and the nodes restart in turn",
        _restart_with_slow_dns,
        watch_s=50,
        uses_dns=True,
    ),
    "large-packets": Fault(
        f"the leader's packets above {PACKET_BYTES_MAX:,} bytes are dropped",
        _drop_large_packets,
        burst=100,
    ),
    "delay": Fault(f"a round trip between nodes takes {ROUND_TRIP_S * 1e3:.0f} ms", _delay_links),
    "frozen-far": Fault(
        "the leader is frozen while that round trip takes 200 ms", _freeze, round_trip_s=0.2
    ),
    "slow-failover": Fault(
        "the leader is killed while that round trip takes 500 ms", _kill, round_trip_s=0.5
    ),
    "client-port": Fault("only the leader's client port is blocked", _block_client_port),
    "half": Fault(
        "half of the clients can't reach the leader", _cut_remote_clients, has_two_halves=True
    ),
    "loss": Fault(f"{LOST_PERCENT} % of the packets between nodes are lost", _lose_packets),
}
