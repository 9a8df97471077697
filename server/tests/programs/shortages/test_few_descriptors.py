"""Tests both servers with silent connections on their ports, and without file descriptors."""

import resource
import socket
from collections import deque
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.peers.handshake import BULK, CONTROL
from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import ServerBroken, make_certificates, start_together

from tests.patience import readiness, wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.durable_servers import FILLER, answer, durable
from tests.programs.flood import flooder
from tests.programs.hand_made_peer import NodeWithPeer
from tests.programs.marks import only_ticketingd
from tests.programs.refusals import OPENS, injected, logs, strace
from tests.programs.servers import PYTHON, Cluster, Server, gauge

pytestmark = pytest.mark.slow

FILES = 128
SHORT = "Too many open files"


def running(program: list[str], stack: ExitStack, path: Path, **settings: str) -> Cluster:
    cluster = stack.enter_context(Cluster(program, path, **settings))
    start_together(cluster.nodes)
    wait_until_ready(*cluster.nodes)
    return cluster


def fill_with_clients(stack: ExitStack, server: Server) -> None:
    """Lower a server's limit to `FILES`, and connect as many clients as it then admits."""
    resource.prlimit(server.pid, resource.RLIMIT_NOFILE, (FILES, FILES))
    for number in range(2, FILES):
        client = stack.enter_context(PlainClient(server.address, hello=False))
        if not client.greeting:
            return
        assert client.say_hello("", "idle;python/0", number)[0] == c.REPLY_WELCOME


class Crowd:
    """Connections that say nothing."""

    def __init__(self, stack: ExitStack, address: tuple[str, int]) -> None:
        self._address = address
        self._sockets: deque[socket.socket] = deque()
        stack.callback(self._keep, 0)

    def renew(self) -> None:
        """Close all but the last hundred, and open a hundred more."""
        self._keep(100)
        self._sockets.extend(socket.create_connection(self._address, WAIT_S) for _ in range(100))

    def wait_until_thinned(self) -> None:
        """Wait until the server has closed so many that it must have accepted most."""
        with suppress(ConnectionError):
            assert not self._sockets[-100].recv(1)

    def _keep(self, count: int) -> None:
        while len(self._sockets) > count:
            self._sockets.popleft().close()


def crowd_at(stack: ExitStack, server: Server, port: str) -> Crowd:
    return Crowd(stack, server.address_of(port))


@pytest.mark.parametrize("port", ["peer", "http-listen", "admin-listen"])
@pytest.mark.needs_proc
def test_silent_connections_leave_the_log_its_descriptors(
    port: str, stack: ExitStack, program: list[str], tmp_path: Path
) -> None:
    (tmp_path / "admin").write_text("a" * 32)
    admin = {"admin_listen": "127.0.0.1:0", "admin_secret_file": str(tmp_path / "admin")}
    cluster = running(program, stack, tmp_path, **(admin if port == "admin-listen" else {}))
    slot = cluster.leader(WAIT_S, unanimous=True)
    leader = cluster.nodes[slot]
    client = stack.enter_context(flooder(leader))
    fill_with_clients(stack, leader)
    crowd = crowd_at(stack, leader, port)
    # gRPC accepts without limit, so the Python server's log relies on its spare descriptors.
    is_bounded = port != "admin-listen" or program != PYTHON
    while not (tmp_path / str(slot) / "wal-000000000002").exists():
        crowd.renew()
        assert c.REPLY_ERROR not in client.execute(FILLER), leader.log
    assert "disk_full" not in leader.log
    if is_bounded:
        assert readiness(leader) == "ready"
        assert len(list(Path(f"/proc/{leader.pid}/fd").iterdir())) <= FILES - 20


@pytest.mark.parametrize("slot", [0, 2], ids=["dialling", "dialled"])
@pytest.mark.parametrize("is_full", [False, True], ids=["alone", "with clients"])
def test_silent_connections_do_not_displace_a_peer(
    program: list[str], slot: int, is_full: bool, stack: ExitStack, tmp_path: Path
) -> None:
    rig = NodeWithPeer(program, stack, tmp_path, slot)
    rig.node.start()
    if is_full:
        resource.prlimit(rig.node.pid, resource.RLIMIT_NOFILE, (FILES, FILES))
        for _ in range(FILES):
            stack.enter_context(PlainClient(rig.node.address, hello=False))
    crowd = Crowd(stack, rig.address)
    crowd.renew()
    ends = [rig.open(channel, 1) for channel in (CONTROL, BULK)]
    crowd.renew()
    crowd.wait_until_thinned()
    for end in ends:
        end.shake_hands()
    rig.logs("peer_up")
    assert SHORT not in rig.node.log


@pytest.mark.needs_proc
def test_the_log_goes_on_in_a_segment_that_is_prepared(program: list[str], tmp_path: Path) -> None:
    def is_prepared() -> bool:
        with suppress(FileNotFoundError):
            held = (it.readlink().name for it in Path(f"/proc/{server.pid}/fd").iterdir())
            return "spare" in held and (tmp_path / "spare").stat().st_size == 8 << 20
        return False

    with durable(program, tmp_path) as server, flooder(server) as client:
        for _ in range(13):
            client.execute(FILLER)
        eventually(is_prepared, "the next segment is prepared")
        with injected(server.pid, OPENS, "error=EMFILE"):
            while not (tmp_path / "wal-000000000002").exists():
                assert c.REPLY_ERROR not in client.execute(FILLER)
            assert answer(server, b"key") == c.REPLY_GRANTED
        server.kill()
        server.start()
        assert answer(server, b"key") == c.REPLY_TIMED_OUT


def test_a_snapshot_without_a_descriptor_does_not_blame_the_disk(
    program: list[str], tmp_path: Path
) -> None:
    def is_ready() -> bool:
        reason = readiness(server)
        assert reason == "ready" or SHORT in reason
        return reason == "ready"

    with durable(program, tmp_path) as server, flooder(server) as client:
        with injected(server.pid, OPENS, "error=EMFILE"):
            eventually(lambda: c.REPLY_ERROR in dict(client.ask(FILLER)), "the log can't grow")
            logs(server, "table_too_large")
        (line,) = (it for it in server.log.splitlines() if "table_too_large" in it)
        assert SHORT in line
        assert "fit on the disk" not in line
        # The log can grow again before the snapshot is stored, and requests are refused until then.
        eventually(is_ready, "the server recovers")
        assert answer(server, b"key") == c.REPLY_GRANTED


@only_ticketingd("The Python server keeps its log's entries in memory.")
def test_a_replay_waits_for_a_descriptor(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    cluster = running(program, stack, tmp_path)
    assert answer(cluster.nodes[cluster.leader(WAIT_S, unanimous=True)], b"key") == c.REPLY_GRANTED
    first, *others = cluster.nodes
    eventually(lambda: gauge(first, "tickets") == 1, "the first node has something to replay")
    for node in cluster.nodes:
        node.kill()
    first.start()
    with injected(first.pid, OPENS, "error=EMFILE"):
        start_together(others)
        logs(first, f"the log can't be read: {SHORT}")
        assert readiness(first).startswith(f"the log can't be read: {SHORT}")
    wait_until_ready(*cluster.nodes)
    assert answer(cluster.nodes[cluster.leader(WAIT_S)], b"key") == c.REPLY_TIMED_OUT


def test_a_new_node_waits_for_a_descriptor(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    cluster = stack.enter_context(Cluster(program, tmp_path))
    first, *others = cluster.nodes
    first.start()
    assert readiness(first).startswith("no leader is known")
    # It must write the cluster's id into its identity file.
    with injected(first.pid, OPENS, "error=EMFILE"):
        start_together(others)
        logs(first, SHORT)
        eventually(lambda: SHORT in readiness(first), "/readyz names the cause")
        assert "disk is slow" not in readiness(first)
    wait_until_ready(*cluster.nodes)
    assert answer(cluster.nodes[cluster.leader(WAIT_S)], b"key") == c.REPLY_GRANTED


@only_ticketingd("The Python server keeps its log's entries in memory.")
def test_a_follower_catches_up_once_the_leader_can_open_its_log(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    cluster = running(program, stack, tmp_path)
    slot = cluster.leader(WAIT_S, unanimous=True)
    leader, follower = cluster.nodes[slot], cluster.nodes[slot - 1]
    follower.kill()
    with flooder(leader) as client:
        client.execute(FILLER * 40)
    # A leader that can't finish its next log file would step down.
    spare = tmp_path / str(slot) / "spare"
    eventually(lambda: spare.exists() and spare.stat().st_size == 16 << 20, "the next log file")
    # Otherwise, the other follower could take over, and serve the entries.
    cluster.kill(slot - 2)
    with injected(leader.pid, OPENS, "error=EMFILE"):
        follower.start()
        logs(leader, f"can't be read: {SHORT}")
    wait_until_ready(leader, follower)
    assert answer(cluster.nodes[cluster.leader(WAIT_S)], b"key") == c.REPLY_GRANTED


@pytest.mark.parametrize(
    "file", ["secrets", "server.key", "data", "lock", "identity", "wal-000000000001", "ready.part"]
)
def test_a_start_without_a_descriptor_can_be_repeated(
    file: str, program: list[str], tmp_path: Path
) -> None:
    made = make_certificates(tmp_path)
    (tmp_path / "secrets").write_text("a" * 32)
    server = durable(
        program,
        tmp_path / "data",
        secret_file=str(tmp_path / "secrets"),
        tls_cert=str(made.server_cert),
        tls_key=str(made.server_key),
        ready_file=str(tmp_path / "ready"),
    )
    with server:
        server.terminate()
        paths = [f"-P{file}", f"-P{tmp_path / file}"]
        server.program = [*strace(OPENS, "error=ENFILE", "-D", *paths), *program]
        with pytest.raises(ServerBroken):
            server.start()
        assert server.wait() == 6, server.log
        assert "too few file descriptors to start" in server.log
        assert SHORT in server.log
        server.program = program
        server.start()


def test_a_nested_directory_is_not_created_for_want_of_a_descriptor(
    program: list[str], tmp_path: Path
) -> None:
    with durable(program, tmp_path):
        pass
    refusing = strace(OPENS, "error=EMFILE", "-D", f"-P{tmp_path / 'identity'}")
    with closing(durable([*refusing, *program], tmp_path / "inner")) as server:
        with pytest.raises(ServerBroken):
            server.start()
        assert server.wait() == 6
    assert not (tmp_path / "inner").exists()
