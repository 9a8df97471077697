"""The scripted life of a node, first alone and then in a cluster.

All servers are killed between two steps. The directories and the confirmed grants are then the
whole state, so a case can begin with a copy of them instead of living through the earlier steps.
"""

import itertools
import json
import shutil
import signal
import struct
import time
from collections.abc import Callable
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path
from urllib.error import URLError

from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.admin.cli.calls import Calls
from ticketing_server.admin.cli.errors import AdminError
from ticketing_server.admin.cli.target import Target
from ticketing_server.cluster import snapshot_file
from ticketing_server.protocol import constants_gen as c
from ticketing_server.settings.addresses import parse_address
from ticketing_server.testing import ClusterProcesses, ServerProcess

from tests.patience import readiness
from tests.plain_client import SIGN_OF_LIFE, PlainClient
from tests.programs.durable_servers import FILLER, KEEPS_WAITERS, make_queue_long
from tests.programs.flood import HOUR_MS, acquire, flooder, long_keys
from tests.programs.io_sweep.tracer import thread_states
from tests.programs.servers import comparisons, gauge, state

POLL_S = 0.1
OLD_SECRET, NEW_SECRET = "the-secret-before-the-reload", "the-secret-after-the-reload"
_SNAPSHOTS = "snapshot-*-????????"
_STOPPED_FIRST = ["sh", "-c", 'kill -STOP $$; exec "$@"', "sh"]


class Broken(Exception):
    """The node has broken a rule."""


class Refused(Exception):
    """The node has refused a request, or has ended. A fault may justify that."""


@dataclass(frozen=True)
class Programs:
    node: list[str]
    """The command of the server that gets the faults."""
    others: list[str]
    """The command of its peers."""


class Life:
    """The servers of one step. `node` is the one that gets the faults."""

    def __init__(
        self, programs: Programs, step: Step, folder: Path, *, has_admin_port: bool = False
    ) -> None:
        """`folder` has what the earlier steps have left."""
        self.programs, self.step, self.folder = programs, step, folder
        self.secret, self.secret_file = "", folder / "secrets"
        self.data = folder / ("0" if step.is_in_cluster else "alone")
        settings = {"admin_listen": "127.0.0.1:0"} if step.has_admin_port or has_admin_port else {}
        if step.prepare is _long_queue:
            settings |= KEEPS_WAITERS
        if step.has_secret:
            self.secret, settings["secret_file"] = OLD_SECRET, str(self.secret_file)
            self.secret_file.write_text(f"old {OLD_SECRET}\n")
        if step.is_in_cluster:
            self.servers = ClusterProcesses(folder, **settings).nodes
        else:
            self.servers = [alone(programs.node, self.data, **settings)]
        self.node, *self.peers = self.servers
        for server in self.servers:
            server.program = programs.node if server is self.node else programs.others
        self._grants_file = self.data.with_suffix(".grants")
        stored = self._grants_file.read_text() if self._grants_file.exists() else "{}"
        self.grants: dict[str, int] = json.loads(stored)
        """The token of each key whose grant was confirmed."""
        self.answered_s = time.monotonic()
        """When a client last got an answer."""
        self._numbers = itertools.count(time.time_ns() // 1000)

    def kill(self) -> None:
        for server in self.servers:
            server.kill()
        self._grants_file.write_text(json.dumps(self.grants))

    def close(self) -> None:
        for server in self.servers:
            server.close()

    def logs(self) -> str:
        return "\n".join(server.log for server in self.servers if server.process)

    def until(self, holds: Callable[[], object], what: str) -> None:
        """Wait for a condition, while the node runs."""
        give_up_s = time.monotonic() + WAIT_S
        while True:
            if not self.node.alive:
                raise Refused("the node has ended")
            try:
                if holds():
                    return
            except ConnectionError, URLError, HTTPException:
                pass  # The node may be about to end.
            if time.monotonic() > give_up_s:
                raise TimeoutError(f"still waiting until {what}")
            time.sleep(POLL_S)

    # Starting

    def start(self, *servers: ServerProcess) -> None:
        """Start those of the servers that aren't running."""
        stopped = [server for server in servers if not server.alive]
        for server in stopped:
            server.begin()
        for server in stopped:
            server.wait_ready()

    def start_frozen(self) -> None:
        """Create the node's process, which runs its program only after SIGCONT."""
        self.node.program, self.node.ready = [*_STOPPED_FIRST, *self.programs.node], []
        self.node.begin()
        self.node.program = self.programs.node
        pid = self.node.pid
        eventually(lambda: "State:\tT" in thread_states(pid)[pid], "the shell has stopped")

    def running(self) -> list[ServerProcess]:
        return [server for server in self.servers if server.alive]

    def leader(self) -> ServerProcess:
        """Wait until all running servers are ready, and return the one that serves clients."""
        found = []

        def is_found() -> bool:
            running = self.running()
            if all(readiness(server) == "ready" for server in running):
                found.extend(
                    it for it in running if not self.peers or _page(it)["role"] == "leader"
                )
            return bool(found)

        self.until(is_found, "all are ready")
        return found[0]

    # What clients and operators do

    def connect(self, server: ServerProcess, secret: str | None = None) -> PlainClient:
        client = PlainClient(server.address, hello=False)
        secret = self.secret if secret is None else secret
        op, body = client.say_hello(secret, "sweep;python/0", next(self._numbers))
        if op != c.REPLY_WELCOME:
            client.close()
            raise Refused(f"the hello got {bytes([op]) + body!r}")
        return client

    def grant(self, server: ServerProcess | None = None) -> None:
        """Acquire a new key, and remember its token."""
        key, highest = f"key-{next(self._numbers)}", max(list(self.grants.values()), default=0)
        with self.connect(server or self.leader()) as client:
            client.acquire(key.encode(), lease_ms=HOUR_MS)
            op, body = _reply(client)
        if op != c.REPLY_GRANTED:
            raise Refused(f"an acquire got {bytes([op]) + body!r}")
        token = int.from_bytes(body[8:16])
        if token <= highest:
            raise Broken(f"the token {token} was granted after {highest}")
        self.grants[key], self.answered_s = token, time.monotonic()

    def check_grants(
        self, server: ServerProcess, grants: dict[str, int], secret: str | None = None
    ) -> None:
        with self.connect(server, secret) as client:
            for number, (key, token) in enumerate(grants.items(), 1):
                client.send(c.OP_EXTEND, struct.pack("!QQI", number, token, HOUR_MS) + key.encode())
                op, body = _reply(client)
                if op == c.REPLY_NOT_HELD:
                    raise Broken(f"a confirmed grant is lost: {key} with the token {token}")
                if op != c.REPLY_EXTENDED:
                    raise Refused(f"a renewal got {bytes([op]) + body!r}")

    def check_all(self) -> None:
        """Check that every confirmed grant is held, and that the next token is higher."""
        leader = self.leader()
        self.check_grants(leader, dict(self.grants))
        self.grant(leader)
        if leader is not self.node:
            self.until(_are_level([self.node, leader]), "it has the leader's state")

    def write(self, server: ServerProcess, megabytes: float) -> None:
        """Add this much to the log."""
        with flooder(server) as client:
            for _ in range(int(5 * megabytes)):
                if refusal := dict(client.ask(FILLER)).get(c.REPLY_ERROR):
                    raise Refused(f"an acquire got {refusal[9:]!r}")
                self.answered_s = time.monotonic()

    def back_up(self, server: ServerProcess) -> None:
        """Fetch a backup, and check that it has the confirmed grants."""
        address, keys = parse_address(server.values("admin-listen")[0]), list(self.grants)
        try:
            with Calls(Target(address, timeout_s=WAIT_S)) as calls:
                file = b"".join(answer.data for answer in calls.take_snapshot())
        except AdminError as error:
            raise Refused(f"a backup got: {error}") from None
        self.answered_s = time.monotonic()
        try:
            _, image = snapshot_file.decode(file)
        except ValueError as error:
            raise Broken(f"the backup is damaged: {error}") from None
        if lost := [key for key in keys if key.encode() not in image]:
            raise Broken(f"the backup lacks the confirmed grants {lost}")

    def snapshot(self, server: ServerProcess) -> None:
        """Have a server make a snapshot, and wait until it has tried to store it."""

        def tries() -> float:
            stored = gauge(server, "snapshot_duration_seconds_count")
            return stored + server.log.count("snapshot_failed")

        before = tries()
        self.back_up(server)
        if server is self.node:
            self.until(lambda: tries() > before, "the snapshot is stored")
        else:
            eventually(lambda: tries() > before, "the snapshot is stored")

    def files(self, pattern: str) -> set[str]:
        return {path.name for path in self.data.glob(pattern)}


def passes(work: Callable[[], None]) -> bool:
    """Return whether the servers have done what was asked of them."""
    try:
        work()
    except Refused, ConnectionError:
        return False
    return True


def _reply(client: PlainClient) -> tuple[int, bytes]:
    while (reply := client.read_frame()) == SIGN_OF_LIFE:
        pass
    return reply


def _page(server: ServerProcess) -> dict:
    return json.loads(server.get("/status", WAIT_S))["node"]


def alone(program: list[str], path: Path, **settings: str) -> ServerProcess:
    server = ServerProcess(data_dir=str(path), **settings)
    server.program = program
    return server


def _are_level(servers: list[ServerProcess]) -> Callable[[], bool]:
    """Return a test of whether the servers have reached the same state.

    With a large table, `/status` is cached for seconds, while the log gets an entry every second.
    The pages may then never agree, so the servers' own comparisons count too.
    """
    goals: list[float] = []

    def holds() -> bool:
        if len({state(server) for server in servers}) == 1:
            return True
        counts = [comparisons(server, "same") for server in servers]
        if not goals:
            # Each of two peers may have sent an old report, which proves nothing about the present.
            goals.extend(count + 3 for count in counts)
        return all(count >= goal for count, goal in zip(counts, goals, strict=True))

    return holds


def copy_state(source: Path, target: Path, step: Step) -> None:
    """Copy what a step needs from the folder of a life."""
    unused = ["alone*"] if step.is_in_cluster else ["[012]"]
    unused += [str(slot) for slot in (1, 2) if slot > step.peers]
    shutil.copytree(source, target, ignore=shutil.ignore_patterns(*unused))


# The steps


@dataclass(frozen=True)
class Step:
    name: str
    act: Callable[[Life], None]
    """What happens under the fault. It is repeated after the fault, and must then succeed."""
    prepare: Callable[[Life], None] = lambda life: None
    """What happens between the previous step and this one."""
    kinds: tuple[str, ...] = ("open", "read", "write", "sync", "rename", "mkdir", "thread")
    is_start: bool = False
    """Whether the fault is there before the program starts."""
    peers: int = 0
    """How many peers run. With only one, nothing is granted without the node."""
    has_admin_port: bool = False
    has_secret: bool = False
    has_stored_snapshot: bool = False
    """Whether the node has just stored a snapshot, so that a backup comes from that file."""
    proof: str = ""
    """What a server logs if the step does what its name says."""

    @property
    def is_in_cluster(self) -> bool:
        return self.peers > 0

    def begin(self, life: Life) -> None:
        """Bring the node to the point at which the fault is injected."""
        if self.is_start:
            life.start_frozen()
            return
        life.start(life.node)
        if not self.is_in_cluster:
            life.grant()
        if self.has_stored_snapshot:
            life.snapshot(life.node)


def _start(life: Life) -> None:
    life.node.wait_ready()
    life.grant()


def _grant(life: Life) -> None:
    for _ in range(3):
        life.grant()


def _new_segment(life: Life) -> None:
    before = life.files("wal-*")
    while life.files("wal-*") <= before:
        life.write(life.node, 0.6)
        life.grant(life.node)


def _nearly_half_a_segment(life: Life) -> None:
    life.start(life.node)
    life.write(life.leader(), 1.6)


def _snapshot(life: Life) -> None:
    before = life.files(_SNAPSHOTS)
    life.grant()
    life.snapshot(life.node)
    life.grant(life.node)
    if life.files(_SNAPSHOTS) <= before:
        raise Refused("the snapshot was not stored")


def _outrun_followers(life: Life) -> None:
    """Write so much that the next snapshot deletes segments, and that no new one is due."""
    life.start(life.node)
    life.write(life.leader(), 26)


def _backup(life: Life) -> None:
    life.back_up(life.node)
    life.grant()


def _reload(life: Life) -> None:
    def accepts_new_secret() -> bool:
        try:
            life.connect(life.node, NEW_SECRET).close()
        except Refused:
            return False
        return True

    if NEW_SECRET not in life.secret_file.read_text():
        new = life.secret_file.with_suffix(".new")
        new.write_text(f"old {OLD_SECRET}\nnew {NEW_SECRET}\n")
        new.replace(life.secret_file)
        life.node.send_signal(signal.SIGHUP)
    life.until(lambda: "reload" in life.node.log, "it has tried to reload")
    life.grant()
    life.until(accepts_new_secret, "the new secret is accepted")


def _long_queue(life: Life) -> None:
    life.start(life.node)
    make_queue_long(life.leader())


def _meet_peers(life: Life) -> None:
    life.start(*life.peers[: life.step.peers])
    # On a busy machine, an election can refuse a request even without a fault.
    life.until(lambda: passes(life.check_all), "the cluster serves")


def _write_without(life: Life, absent: ServerProcess, megabytes: float) -> list[ServerProcess]:
    """Let all nodes catch up, and then write more without one of them. Return the others."""
    life.start(*life.servers)
    life.until(lambda: passes(life.check_all), "the cluster serves")
    life.until(_are_level(life.servers), "all are level")
    absent.kill()
    others = life.running()

    def write() -> None:
        leader = next((it for it in others if _page(it)["role"] == "leader"), None)
        if leader is None:
            raise Refused("there is no leader")
        with flooder(leader) as client:
            # A snapshot with these keys is too large to be decoded on the event loop.
            client.execute(acquire(at, *long_keys(at, 16), wait_ms=0) for at in range(1, 150))
        life.write(leader, megabytes)
        life.grant(leader)

    eventually(lambda: passes(write), "the others take the entries")
    eventually(_are_level(others), "both have everything")
    return others


def _behind(slot: int, source: str) -> Callable[[Life], None]:
    """Return a preparation after which a node must catch up from a log or from a snapshot."""

    def prepare(life: Life) -> None:
        others = _write_without(life, life.servers[slot], 5 if source == "log" else 36)
        for server in others if source == "snapshot" else []:
            life.snapshot(server)

    return prepare


def _with_admin(name: str, act: Callable[[Life], None], **more) -> Step:
    return Step(name, act, has_admin_port=True, **more)


_ALL = (*Step.kinds, "accept")
STEPS = (
    Step("start", _start, is_start=True),
    Step("grant", _grant, kinds=_ALL),
    Step("segment", _new_segment, _nearly_half_a_segment),
    _with_admin(
        "backup", _backup, kinds=("open", "read", "accept", "thread"), has_stored_snapshot=True
    ),
    Step("restart", _start, is_start=True),
    Step("reload", _reload, kinds=("open", "read", "thread"), has_secret=True),
    _with_admin("snapshot", _snapshot, prepare=_outrun_followers),
    _with_admin("replay", _snapshot, prepare=_long_queue, kinds=("open", "read", "thread")),
    Step("found", _meet_peers, kinds=_ALL, peers=2),
    Step("follow-log", _meet_peers, _behind(0, "log"), peers=1),
    Step("send-log", _meet_peers, _behind(1, "log"), ("open", "read", "thread"), peers=1),
    Step(
        "follow-snapshot", _meet_peers, _behind(0, "snapshot"), peers=1, proof="snapshot_installed"
    ),
    Step(
        "send-snapshot",
        _meet_peers,
        _behind(1, "snapshot"),
        ("open", "read", "thread"),
        peers=1,
        proof="snapshot_installed",
    ),
)
