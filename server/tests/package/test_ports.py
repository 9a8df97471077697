"""Tests the choice of ports for the servers that tests start."""

import os
import socket
import subprocess
import sys

import pytest
from ticketing_server.ports import _EPHEMERAL
from ticketing_server.testing import free_ports

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has abstract sockets")


def test_ports_are_free_and_given_to_no_outgoing_connection() -> None:
    ports = free_ports(12)
    assert len(set(ports)) == 12
    if _EPHEMERAL.exists():
        assert max(ports) < int(_EPHEMERAL.read_text().split()[0])
    with socket.socket() as one:
        one.bind(("127.0.0.1", ports[0]))


@linux_only
def test_a_port_that_nobody_listens_on_yet_is_not_given_to_another_process():
    (port,) = free_ports(1)
    only_that_port = (
        "from ticketing_server import ports;"
        f" ports._PORT_MIN, ports._PORT_MAX = {port}, {port + 1};"
        " ports.free_ports(1)"
    )
    other = subprocess.run(
        [sys.executable, "-c", only_that_port], capture_output=True, text=True, check=False
    )
    assert "fewer than 1 ports" in other.stderr


@linux_only
def test_many_calls_keep_few_descriptors():
    before = len(os.listdir("/proc/self/fd"))
    for _ in range(100):
        free_ports(6)
    assert len(os.listdir("/proc/self/fd")) - before <= 128
