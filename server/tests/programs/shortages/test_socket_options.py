"""Tests the servers and their admin tools on a system that refuses optional socket options."""

import socket
from contextlib import ExitStack, closing
from pathlib import Path
from struct import pack

from ticketing_conformance.polling import WAIT_S
from ticketing_server.protocol import constants_v3_gen as v3
from ticketing_server.protocol.session_v3 import FINGERPRINT_STANDALONE, client_mac

from tests.plain_client import PlainClient
from tests.programs.admin_tool import Tool, at
from tests.programs.marks import only_python
from tests.programs.servers import ADMIN, PYTHON, Cluster, Server, run
from tests.programs.system_faults import SystemFaults


def refuse_options(folder: Path, *servers: Server) -> SystemFaults:
    faults = SystemFaults(folder / "faults", *servers)
    keepalive = socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT
    faults.refuse_options(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, *keepalive)
    faults.refuse_options(socket.SOL_SOCKET, socket.SO_KEEPALIVE, socket.SO_LINGER)
    if servers[0].program != PYTHON:  # asyncio, uvloop and gRPC insist on this option themselves.
        faults.refuse_options(socket.IPPROTO_TCP, socket.TCP_NODELAY)
    return faults


def test_a_client_and_the_admin_tool_connect(
    program: list[str], tool: Tool, stack: ExitStack, tmp_path: Path
) -> None:
    server = stack.enter_context(closing(Server(program, **ADMIN)))
    faults = refuse_options(tmp_path, server)
    server.start()
    done = run(tool.command(), "status", *at(server), **faults.variables)
    assert done.returncode == 0, done.stderr
    with PlainClient(server.address) as client:
        client.hold(b"k")


def test_a_cluster_forms(program: list[str], tmp_path: Path) -> None:
    with Cluster(program, tmp_path) as cluster:
        refuse_options(tmp_path, *cluster.nodes)
        cluster.start()
        cluster.leading()


@only_python("ticketingd doesn't speak version 3.")
def test_a_client_of_version_3_connects(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    server = stack.enter_context(closing(Server(program, listen_v3="127.0.0.1:0")))
    refuse_options(tmp_path, server)
    server.start()
    with socket.create_connection(server.address_of("listen-v3"), WAIT_S) as client:
        replies = stack.enter_context(client.makefile("rb"))
        hello = client_mac(b"", replies.read(v3.GREETING_BYTES), FINGERPRINT_STANDALONE)
        client.sendall(hello + pack(">BHQBBc", v3.OP_ACQUIRE, 11, 1, 0, 60, b"k"))
        assert replies.read(1)
