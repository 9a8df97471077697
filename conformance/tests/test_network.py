"""Tests the helpers that simulate network partitions and full disks."""

import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from ticketing_conformance.cluster.disk import NoDisk, SmallDisk
from ticketing_conformance.cluster.network import Network, NoNetwork
from ticketing_conformance.time_scale import TIME_SCALE

PORT = 5225
PATIENCE = 30.0 * TIME_SCALE
SILENCE = 0.5
"""How many seconds to wait for a reply that must not arrive."""
ECHO = f"""
import socket
server = socket.create_server(("", {PORT}))
print("ready", flush=True)
while True:
    socket.socket.sendall(*[(c, c.recv(1)) for c in [server.accept()[0]]][0])
"""
ASK = f"""
import socket, sys
with socket.create_connection((sys.argv[1], {PORT}), float(sys.argv[2])) as one:
    one.sendall(b"x")
    assert one.recv(1) == b"x"
"""


@pytest.fixture
def network() -> Iterator[Network]:
    try:
        made = Network(2)
    except NoNetwork as error:
        pytest.skip(str(error))
    yield made
    made.close()


@contextmanager
def echoing(network: Network, slot: int) -> Iterator[None]:
    command = [*network.inside(slot), sys.executable, "-c", ECHO]
    process = subprocess.Popen(command, stdout=subprocess.PIPE)
    watchdog = threading.Timer(60, process.kill)
    watchdog.start()
    try:
        assert process.stdout is not None
        assert process.stdout.readline() == b"ready\n"
        yield
    finally:
        watchdog.cancel()
        process.kill()
        process.wait()


def reaches(network: Network, slot: int, other: int, seconds: float = PATIENCE) -> bool:
    command = [*network.inside(slot), sys.executable, "-c", ASK, network.addresses[other]]
    command.append(str(seconds))
    return subprocess.run(command, stderr=subprocess.DEVNULL, check=False).returncode == 0


def client_reaches(network: Network, slot: int, seconds: float = PATIENCE) -> bool:
    try:
        with socket.create_connection((network.addresses[slot], PORT), seconds) as one:
            one.sendall(b"x")
            return one.recv(1) == b"x"
    except OSError:
        return False


def test_a_cut_between_nodes_blocks_them_but_not_clients(network: Network) -> None:
    with echoing(network, 1):
        assert reaches(network, 0, 1)
        network.cut(1, [0])
        assert not reaches(network, 0, 1, SILENCE)
        assert client_reaches(network, 1)
        network.heal(1)
        assert reaches(network, 0, 1)
        network.cut_one_way(0, [1])
        assert not reaches(network, 0, 1, SILENCE)
        network.heal(0)
        assert reaches(network, 0, 1)


def test_cutting_off_clients_does_not_block_other_nodes(network: Network) -> None:
    with echoing(network, 1):
        assert client_reaches(network, 1)
        network.cut_clients(1, PORT)
        assert not client_reaches(network, 1, SILENCE)
        assert reaches(network, 0, 1)


def test_a_connection_stalls_during_a_cut_and_resumes_after_it(network: Network) -> None:
    address = (network.addresses[1], PORT)
    with echoing(network, 1), socket.create_connection(address, PATIENCE) as one:
        network.cut_clients(1, PORT)
        one.sendall(b"x")
        one.settimeout(SILENCE)
        with pytest.raises(TimeoutError):
            one.recv(1)
        network.heal(1)
        one.settimeout(PATIENCE)
        assert one.recv(1) == b"x"


def test_a_filled_disk_rejects_writes_until_it_is_freed(tmp_path) -> None:
    try:
        disk = SmallDisk(tmp_path / "disk", 1)
    except NoDisk as error:
        pytest.skip(str(error))
    try:
        disk.fill()
        with pytest.raises(OSError, match="No space left"), (disk.path / "file").open("wb") as file:
            file.write(b"\0" * 4096)
        disk.free()
        (disk.path / "file").write_bytes(b"\0" * 4096)
    finally:
        disk.close()
