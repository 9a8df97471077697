"""Tests whether thousands of clients find the new leader after the old one is killed.

The cluster has three nodes with default settings, and each client holds a ticket. After the leader
is killed, every client must connect to the new leader and extend its ticket there. The exit code is
0 if all clients do so in time and no ticket is lost.

To save CPU time, the clients are as simple as possible: they share one thread, and they implement
only the parts of the protocol that this test needs. With `--go`, they are real Go clients in one
process instead.
"""

import argparse
import heapq
import json
import random
import resource
import selectors
import socket
import struct
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from hmac import digest
from pathlib import Path
from typing import TypedDict

from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ClusterProcesses, running_cluster

CLIENTS = 10_000
WITHIN_S = 5.0
LEASE_MS = 30_000
SECRET = "the-secret-of-the-herd"
KEYS = {
    "ecdsa": ("ec", "-pkeyopt", "ec_paramgen_curve:P-256"),
    "rsa": ("rsa:2048",),
    "rsa-4096": ("rsa:4096",),
}
_SETTLE_S = 120.0
_GIVE_UP_S = 60.0
_GREETING_BYTES = 26
_HELLO = struct.Struct(">BQI16s")
_ACQUIRE = struct.Struct(">QII")
_EXTEND = struct.Struct(">QQI")
_PING = b"P\0\x08" + bytes(8)
_FOLLOWER, _UNKNOWN = 2, 3
_ADDRESS_AT = 1 + 2 + 32 + 32
"""The offset of the leader address within a welcome frame's body."""
_CONNECT_S, _HANDSHAKE_S, _LEADERLESS_S = 1.0, 5.0, 1.0
_PAUSE_S, _PAUSE_MAX_S = 0.05, 1.0
_DROP_REASONS = {1: "lease_over", 2: "operator", 3: "other_client"}


class Loss(TypedDict):
    """A lost ticket. `time` is in UTC, like the logs, and `after_s` counts from the fault."""

    key: str
    reason: str
    time: str
    after_s: float


def _frame(op: bytes, body: bytes) -> bytes:
    return op + len(body).to_bytes(2, "big") + body


@dataclass(eq=False, slots=True)
class Member:
    """A simulated client's connection state and ticket."""

    number: int
    state: str = "idle"
    """The connection state: `idle`, `greeting`, `hello`, `leaderless` or `ready`."""
    token: int = 0
    socket: socket.socket | None = None
    endpoint: str = ""
    unread: bytes = b""
    untried: deque[str] = field(default_factory=deque)
    hellos: int = 0
    pause_s: float = _PAUSE_S
    due_s: float = 0.0
    keepalive_s: int = 0
    extended_s: float = 0.0

    @property
    def key(self) -> bytes:
        """The key that this client locks. Each client has a different key."""
        return b"herd/%d" % self.number


class Herd:
    """Runs all simulated clients on a single thread."""

    def __init__(self, endpoints: tuple[str, ...], size: int) -> None:
        """Start connecting `size` clients. `run_until` completes the handshakes."""
        self._endpoints = endpoints
        self._selector = selectors.DefaultSelector()
        self._due: list[tuple[float, int, Member]] = []
        self._members = [Member(number) for number in range(1, size + 1)]
        self.dead = ""
        """The address of the leader that was killed."""
        self.back_s: dict[int, float] = {}
        """The time at which a live leader first confirmed each client's ticket, keyed by client
        number."""
        self.lost: dict[str, tuple[str, datetime, float]] = {}
        """The reason, the time of day and the monotonic time of each key's loss."""
        self.refused = 0
        for member in self._members:
            self._begin_round(member, "")

    def run_until(self, count: int, give_up_s: float) -> None:
        """Run the clients until `count` of them have either confirmed or lost their ticket.

        Return no later than `give_up_s`, a deadline on the monotonic clock.
        """
        while len(self.back_s) + len(self.lost) < count and time.monotonic() < give_up_s:
            self.turn()

    def losses(self, began_s: float) -> list[Loss]:
        """Return the lost tickets. `began_s` is the monotonic time of the fault."""
        return [
            Loss(key=key, reason=reason, time=when.isoformat(), after_s=at_s - began_s)
            for key, (reason, when, at_s) in self.lost.items()
        ]

    def turn(self) -> None:
        """Run one iteration of the event loop: read from the sockets, then fire timers.

        Timers that expire during this iteration are left for the next one. An iteration can take
        about a second if it closes thousands of sockets, and a client whose greeting arrives during
        that time must get a chance to read it before timing out.
        """
        wait_s = max(0.0, self._due[0][0] - time.monotonic()) if self._due else 0.1
        readable = self._selector.select(min(wait_s, 0.1))
        now_s = time.monotonic()
        for key, _ in readable:
            self._on_readable(key.data)
        while self._due and self._due[0][0] <= now_s:
            due_s, _, member = heapq.heappop(self._due)
            if member.due_s == due_s:
                self._on_time(member, now_s)

    # Connecting

    def _begin_round(self, member: Member, lost: str) -> None:
        others = [endpoint for endpoint in self._endpoints if endpoint != lost]
        member.untried = deque([*others, lost] if lost else others)
        self._connect(member)

    def _connect(self, member: Member) -> None:
        if not member.untried:
            member.state = "idle"
            self._wake(member, member.pause_s * random.uniform(0.5, 1.5))
            member.pause_s = min(2 * member.pause_s, _PAUSE_MAX_S)
            return
        member.endpoint = member.untried.popleft()
        host, _, port = member.endpoint.rpartition(":")
        member.socket = socket.socket()
        member.socket.setblocking(False)
        member.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        member.socket.connect_ex((host, int(port)))
        member.state = "greeting"
        self._selector.register(member.socket, selectors.EVENT_READ, member)
        self._wake(member, _CONNECT_S)

    def _close(self, member: Member) -> None:
        if member.socket is not None:
            self._selector.unregister(member.socket)
            member.socket.close()
            member.socket, member.unread = None, b""

    def _go_on(self, member: Member, leader: str = "") -> None:
        """Connect to `leader` if given, otherwise to the next untried endpoint."""
        self._close(member)
        if leader:
            member.untried.appendleft(leader)
        self._connect(member)

    def _wake(self, member: Member, delay_s: float) -> None:
        member.due_s = time.monotonic() + delay_s
        heapq.heappush(self._due, (member.due_s, member.number, member))

    def _on_time(self, member: Member, now_s: float) -> None:
        if member.state == "idle":
            self._begin_round(member, "")
        elif member.state != "ready":
            self._go_on(member)
        elif now_s - member.extended_s > LEASE_MS / 3000:
            self._extend(member)
        else:
            self._send(member, _PING)
            self._wake(member, member.keepalive_s)

    # Handling replies

    def _on_readable(self, member: Member) -> None:
        if member.socket is None:
            return
        try:
            data = member.socket.recv(65_536)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            self._ended(member)
            return
        member.unread += data
        if member.state == "greeting" and len(member.unread) >= _GREETING_BYTES:
            self._say_hello(member)
        while member.state != "greeting" and len(member.unread) >= 3:
            end = 3 + int.from_bytes(member.unread[1:3], "big")
            if len(member.unread) < end:
                return
            op, body = member.unread[:1], member.unread[3:end]
            member.unread = member.unread[end:]
            self._on_frame(member, op, body)

    def _ended(self, member: Member) -> None:
        if member.state == "ready":
            self._close(member)
            self._begin_round(member, member.endpoint)
        else:
            self._go_on(member)

    def _say_hello(self, member: Member) -> None:
        greeting, member.unread = member.unread[:_GREETING_BYTES], member.unread[_GREETING_BYTES:]
        member.hellos += 1
        head = _HELLO.pack(4, member.number, member.hellos, random.randbytes(16))
        label = b"herd;python/1"
        mac = digest(SECRET.encode(), b"TICKETING/CLIENT" + greeting + head + label, "sha256")
        member.state = "hello"
        self._send(member, _frame(b"H", head + mac + label))
        self._wake(member, _HANDSHAKE_S)

    def _on_frame(self, member: Member, op: bytes, body: bytes) -> None:
        if op == b"W":
            self._on_welcome(member, body)
        elif op == b"L":
            self._go_on(member, body.decode())
        elif op == b"E":
            self.refused += 1
            self._ended(member)
        elif op in b"AX":
            if op == b"A":
                member.token = int.from_bytes(body[8:16], "big")
            if member.endpoint != self.dead:
                self.back_s.setdefault(member.number, time.monotonic())
        elif op in b"ND":
            reason = "not_held" if op == b"N" else _DROP_REASONS[body[8]]
            self.lost.setdefault(member.key.decode(), (reason, datetime.now(UTC), time.monotonic()))

    def _on_welcome(self, member: Member, body: bytes) -> None:
        role, member.keepalive_s = body[0], int.from_bytes(body[1:3], "big")
        if role == _FOLLOWER:
            self._go_on(member, body[_ADDRESS_AT:].decode())
        elif role == _UNKNOWN:
            member.state = "leaderless"
            self._wake(member, _LEADERLESS_S)
        else:
            member.state, member.pause_s = "ready", _PAUSE_S
            self._extend(member)

    def _extend(self, member: Member) -> None:
        """Extend the client's ticket, or acquire a ticket if the client has none."""
        member.extended_s = time.monotonic()
        if member.token:
            body = _EXTEND.pack(member.hellos, member.token, LEASE_MS) + member.key
            self._send(member, _frame(b"X", body))
        else:
            body = _ACQUIRE.pack(1, 0, LEASE_MS) + member.key
            self._send(member, _frame(b"A", body))
        self._wake(member, member.keepalive_s)

    def _send(self, member: Member, data: bytes) -> None:
        if member.socket is not None:
            try:
                member.socket.send(data)
            except OSError:
                self._ended(member)


def kill_leader(cluster: ClusterProcesses, size: int, within_s: float) -> list[str]:
    """Kill the leader while every client holds a ticket. Return any problems found."""
    herd = Herd(cluster.addresses, size)
    began_s = time.monotonic()
    herd.run_until(size, began_s + _SETTLE_S)
    if len(herd.back_s) < size:
        return [f"only {len(herd.back_s)} of {size} clients got a ticket to begin with"]
    print(f"{size} clients hold tickets after {time.monotonic() - began_s:.1f} s", flush=True)
    leader = cluster.leader()
    herd.dead, herd.refused = cluster.addresses[leader], 0
    herd.back_s.clear()
    killed_s = time.monotonic()
    cluster.kill(leader)
    herd.run_until(size, killed_s + _GIVE_UP_S)
    print(f"servers refused {herd.refused} connections")
    back = sorted(back_s - killed_s for back_s in herd.back_s.values())
    return _problems(back, herd.losses(killed_s), size, within_s)


@contextmanager
def go_clients(
    url: str, ca: str, *flags: str, secret: str = SECRET
) -> Iterator[subprocess.Popen[str]]:
    """Build and start goherd, and wait until it is ready. With `ca`, the clients use TLS."""
    env = clean_environment() | {"TICKETING_SECRET": secret}
    if ca:
        url, env["TICKETING_CA_FILE"] = url.replace("ticketing:", "ticketings:"), ca
    with tempfile.TemporaryDirectory() as folder:
        program = Path(folder) / "goherd"
        sources = Path(__file__).with_name("goherd")
        subprocess.run(["go", "build", "-C", sources, "-o", program, "."], check=True)
        with subprocess.Popen(
            [program, f"-url={url}", *flags],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=env,
        ) as herd:
            assert herd.stdout is not None
            if not herd.stdout.readline():
                sys.exit("the clients did not get their tickets to begin with")
            yield herd


def kill_leader_of_go(
    cluster: ClusterProcesses, size: int, within_s: float, profile: str, ca: str = ""
) -> list[str]:
    """Like `kill_leader`, with real Go clients. `profile` is a file for their CPU profile."""
    with go_clients(cluster.url, ca, f"-clients={size}", f"-profile={profile}") as herd:
        leader = cluster.leader()
        print(file=herd.stdin, flush=True)
        cluster.kill(leader)
        assert herd.stdout is not None
        result = json.load(herd.stdout)
    return _problems(result["back_s"], result["losses"], size, within_s)


@contextmanager
def tls_settings(key: str | None) -> Iterator[dict[str, str]]:
    """Yield the settings for a self-signed certificate with one of `KEYS`, or none without TLS."""
    if key is None:
        yield {}
        return
    with tempfile.TemporaryDirectory() as folder:
        files = {"tls_cert": f"{folder}/server.pem", "tls_key": f"{folder}/server.key"}
        subprocess.run(
            [
                "openssl",
                "req",
                "-x509",
                "-newkey",
                *KEYS[key],
                "-nodes",
                "-subj",
                "/CN=herd",
                "-addext",
                "subjectAltName=IP:127.0.0.1",
                "-out",
                files["tls_cert"],
                "-keyout",
                files["tls_key"],
            ],
            check=True,
            capture_output=True,
        )
        yield files


def describe_losses(losses: list[Loss]) -> str:
    """Return the number of lost tickets, and a line for each."""
    line = "\n  {key}: {reason} at {time}, after {after_s:.1f} s"
    return f"{len(losses)} tickets were lost" + "".join(map(line.format_map, losses))


def print_return(back: list[float], size: int) -> None:
    """Print how long the clients took to come back. `back` must be sorted."""
    if back:
        print(
            f"{len(back)} of {size} are back: half after {back[len(back) // 2]:.1f} s, the last"
            f" after {back[-1]:.1f} s"
        )


def _problems(back: list[float], losses: list[Loss], size: int, within_s: float) -> list[str]:
    """Print how long the clients took, and return any problems. `back` must be sorted."""
    print_return(back, size)
    problems = []
    if len(back) < size or back[-1] > within_s:
        late = size - sum(after_s <= within_s for after_s in back)
        problems.append(f"{late} clients were not back within {within_s:g} s")
    if losses:
        problems.append(describe_losses(losses))
    return problems


def main() -> int:
    """Run the test once. Return 1 if there were problems."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=CLIENTS)
    parser.add_argument("--within", type=float, default=WITHIN_S, metavar="SECONDS")
    parser.add_argument("--go", action="store_true", help="use real Go clients")
    parser.add_argument("--profile", default="", metavar="FILE", help="profile the Go clients")
    parser.add_argument("--tls", choices=KEYS, help="connect with TLS, with this kind of key")
    arguments = parser.parse_args()
    if (arguments.profile or arguments.tls) and not arguments.go:
        parser.error("--profile and --tls need --go")
    size, within_s = arguments.clients, arguments.within
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with tls_settings(arguments.tls) as tls, running_cluster(3, SECRET, **tls) as cluster:
        if arguments.go:
            ca = tls.get("tls_cert", "")
            problems = kill_leader_of_go(cluster, size, within_s, arguments.profile, ca)
        else:
            problems = kill_leader(cluster, size, within_s)
    for problem in problems:
        print(problem, file=sys.stderr)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
