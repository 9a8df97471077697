"""Tests that relays admit nobody whom a node would refuse, and stay within a node's limits."""

import os
import resource
import socket
import ssl
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.peers.handshake import NONCE_BYTES, RELAY, Handshake
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.formats_gen import PROTECTION_SECRET
from ticketing_server.testing import make_certificates

from tests.programs.flood import CLIENT_IDS, frame, share
from tests.programs.hand_made_peer import CARD, Connection
from tests.programs.relayed import SECRET, SLOT_AT, Relayed, client_tls, wait_until_closed
from tests.programs.servers import CLUSTER_SECRET, status

pytestmark = pytest.mark.slow

TLS = ("clients", "peers")
OTHER_SECRET = "fedcba9876543210fedcba9876543210"


def test_the_leader_checks_and_revokes_the_secret(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    file = tmp_path / "secrets"
    file.write_text(f"old {SECRET}\nnew {OTHER_SECRET}\n")
    nodes = Relayed(program, stack, tmp_path, secret_file=str(file))
    removed = nodes.connect()
    nodes.secret = OTHER_SECRET
    kept = nodes.connect()
    file.write_text(f"new {OTHER_SECRET}\n")
    nodes.leader.reload()
    wait_until_closed(removed)
    assert "{}:{}".format(*removed.socket.getsockname()) in nodes.leader.logs("secret_removed")
    kept.ping()
    again = nodes.open()
    op, body = again.say_hello(SECRET, "removed", 1)
    assert (again.greeting[SLOT_AT] != 2, op, body[8]) == (True, c.REPLY_ERROR, c.ERROR_AUTH_FAILED)


@pytest.mark.parametrize("where", ["leader", "follower"])
def test_removing_a_cluster_secret_closes_relays(
    program: list[str], stack: ExitStack, tmp_path: Path, where: str
) -> None:
    # The follower dials its relays with a secret that the peer connections don't use.
    first, second = CLUSTER_SECRET, OTHER_SECRET
    files = {"leader": tmp_path / "leader", "follower": tmp_path / "follower"}
    files["leader"].write_text(f"a {first}\nb {second}\n")
    files["follower"].write_text(f"b {second}\na {first}\n")
    own = {"cluster_secret_file": str(files["follower"])}
    nodes = Relayed(program, stack, tmp_path, (), own, cluster_secret_file=str(files["leader"]))
    client = nodes.connect()
    client.socket.settimeout(10)  # A first relay expires after 15 s.
    files[where].write_text(f"a {first}\n")
    getattr(nodes, where).reload()
    wait_until_closed(client)


def test_the_followers_authorities_decide(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    for name in ("a", "b"):
        (tmp_path / name).mkdir()
    kept, removed = (make_certificates(tmp_path / name) for name in ("a", "b"))
    authorities = tmp_path / "authorities"
    authorities.write_text(kept.ca.read_text() + removed.ca.read_text())
    nodes = Relayed(program, stack, tmp_path, TLS, tls_client_ca=str(authorities))
    nodes.tls = client_tls(removed, nodes.files.ca)
    earlier = nodes.connect()
    authorities.write_text(kept.ca.read_text())
    nodes.follower.reload()
    # As on a direct connection, an authority is checked only in the handshake.
    earlier.ping()
    for refused in (nodes.tls, ssl.create_default_context(cafile=nodes.files.ca)):
        nodes.tls = refused
        with suppress(ssl.SSLError, ConnectionError):
            assert not nodes.open().greeting
    nodes.follower.logs("tls_failed")
    nodes.tls = client_tls(kept, nodes.files.ca)
    nodes.connect().ping()
    eventually(lambda: nodes.relays == 2, "the refused clients' relays end")


def test_a_follower_that_asks_for_no_certificate_does_not_relay(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    strict = {"tls_client_ca": str(tmp_path / "ca.pem")}
    Relayed(program, stack, tmp_path, TLS, others=strict).expect_no_relay()


def test_the_leader_takes_relays_only_from_a_connected_process(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    nodes = Relayed(program, stack, tmp_path)
    slot, own = nodes.cluster.nodes.index(nodes.leader), status(nodes.follower)["node"]
    card = CARD._replace(
        channel=RELAY,
        nonce=bytes(NONCE_BYTES),
        node_id=int(own["node_id"], 16),
        slot=2,
        serves_version_3=False,
        protection=PROTECTION_SECRET,
    )
    port = int(nodes.cluster.members.split(",")[slot].split("/")[0].split(":")[1])
    for _ in range(3):
        handshake = Handshake(lambda *_: card, [CLUSTER_SECRET.encode()], dialed=(RELAY, 0, slot))
        sock = socket.create_connection(("127.0.0.1", port), WAIT_S)
        with closing(Connection(sock, handshake)) as relay:
            relay.is_silent.set()
            relay.shake_hands().wait_until_closed()
        assert status(nodes.leader)["node"]["role"] == "leader"
    nodes.connect().hold(b"key")
    assert not nodes.leader.logged("two processes")


def test_relays_count_against_both_nodes_connections(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    nodes = Relayed(program, stack, tmp_path, (), {"max_connections": "7"}, max_connections="3")

    def answer(number: int, node=None) -> tuple[bool, int]:
        client = nodes.open(node)
        return client.greeting[SLOT_AT] != 2, client.say_hello(SECRET, "more", number)[0]

    nodes.connect()
    eventually(lambda: nodes.relays == 1, "the visitor's relay ends")
    nodes.connect()
    welcome, refusal = c.REPLY_WELCOME, c.REPLY_ERROR
    assert [answer(n) for n in range(1, 5)] == [(False, welcome)] * 3 + [(False, refusal)]
    assert [answer(n, nodes.leader) for n in (5, 6)] == [(True, welcome), (True, refusal)]


@pytest.mark.needs_proc
def test_relays_leave_the_followers_last_descriptors_free(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    nodes = Relayed(program, stack, tmp_path)
    first, files = nodes.connect(), 100
    resource.prlimit(nodes.follower.pid, resource.RLIMIT_NOFILE, (files, files))
    with suppress(ConnectionError):
        while (client := nodes.open()).greeting:
            client.say_hello(SECRET, "idle", next(CLIENT_IDS))
    assert nodes.relays > 5
    assert len(os.listdir(f"/proc/{nodes.follower.pid}/fd")) <= files - 35
    first.hold(b"key")


@pytest.mark.parametrize("tls", [(), TLS], ids=["plain", "tls"])
def test_relays_that_are_never_read_are_closed_and_a_holder_is_not(
    program: list[str], stack: ExitStack, tmp_path: Path, tls
) -> None:
    nodes = Relayed(program, stack, tmp_path, tls, {"max_memory": "256MiB"})
    holder = nodes.connect("l" * c.LABEL_BYTES_MAX)
    holder.execute(share(100 + number, b"k") for number in range(c.INSPECT_HOLDERS_MAX))

    def is_limited() -> bool:
        with suppress(OSError):
            nodes.connect().socket.sendall(frame(c.OP_INSPECT, 1, b"k") * 4_000)
        return bool(nodes.follower.logged("resource=buffered_bytes"))

    eventually(is_limited, "a relay is closed")
    assert not nodes.follower.logged(" bug")
