"""Tests that a single durable server keeps its tickets, and which directories it refuses."""

import resource
import socket
import subprocess
from pathlib import Path

import ticketing.sync
from ticketing_server.cluster.replica import Replica
from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import free_ports

from tests.patience import wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.durable_servers import durable, write_snapshot
from tests.programs.servers import Server, program_name, run, status

SECRET = "0123456789abcdef0123456789abcdef"
PORTS = ("--listen=127.0.0.1:0", "--http-listen=off")


class TestDurable:
    def test_what_a_client_was_told_survives_kill_9(
        self, program: list[str], tmp_path: Path
    ) -> None:
        listen = f"127.0.0.1:{free_ports(1)[0]}"
        with Server(program, SECRET, listen=listen, data_dir=str(tmp_path / "data")) as server:
            with ticketing.sync.connect(server.url, secret=SECRET) as client:
                held = client.acquire("held", lease=600.0)
                freed = client.acquire("freed")
                freed.release()
                server.kill()
                server.start()
                again = client.acquire("freed")
                assert again.token > max(held.token, freed.token)
                with ticketing.sync.connect(server.url, secret=SECRET) as other:
                    assert other.try_acquire("held") is None
                    held.release()
                    taken = other.try_acquire("held")
                    assert taken is not None
                    assert taken.token > again.token
            assert server.values("mode") == ["durable"]

    def test_it_is_standalone_on_the_wire(self, program: list[str], tmp_path: Path) -> None:
        with (
            Server(program, SECRET, data_dir=str(tmp_path)) as server,
            PlainClient(server.address, SECRET) as client,
        ):
            mode, slot = client.greeting[8], client.greeting[9]
            assert (mode, slot) == (c.MODE_STANDALONE, c.SLOT_STANDALONE)
            assert client.welcome[0] == c.ROLE_STANDALONE
            assert client.welcome[3:35] == bytes(32)
            client.hold(b"key")

    def test_its_status_page_names_the_mode(self, program: list[str], tmp_path: Path) -> None:
        with Server(program, data_dir=str(tmp_path)) as server:
            wait_until_ready(server)
            assert status(server)["mode"] == "durable"
            assert status(server)["node"]["role"] == "leader"

    def test_a_failing_disk_ends_the_process_with_5(
        self, program: list[str], tmp_path: Path
    ) -> None:
        with Server(program, data_dir=str(tmp_path / "data")) as server:
            with PlainClient(server.address) as client:
                client.hold(b"before")
                # From now on, any write beyond this file offset fails.
                resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (4_096, 4_096))
                client.acquire(b"after")
                assert client.read_frame() == (0, b"")
            assert server.wait() == 5
            assert "can't be written" in server.log
            assert "bug" not in server.log


class TestDataDirRefused:
    def refusal(self, program: list[str], *argv: str) -> str:
        done = run(program, *PORTS, *argv)
        assert done.returncode == 4, done
        return done.stderr

    def test_a_directory_that_is_in_use(self, program: list[str], tmp_path: Path) -> None:
        with Server(program, data_dir=str(tmp_path)):
            assert "is in use by another process" in self.refusal(
                program, "--data-dir", str(tmp_path)
            )
            assert "is in use" in self.refusal(program, "--data-dir", str(tmp_path), "--check")

    def test_a_single_servers_directory_given_to_a_cluster_node(
        self, program: list[str], tmp_path: Path
    ) -> None:
        with Server(program, data_dir=str(tmp_path)):
            pass
        nodes = ",".join(f"127.0.0.1:{at}/127.0.0.1:{at + 3}" for at in (7_001, 7_002, 7_003))
        text = self.refusal(program, "--data-dir", str(tmp_path), "--cluster", nodes, "--slot", "1")
        assert "belongs to a server without a cluster, not to a cluster of 3" in text

    def test_an_address_for_peers_that_is_taken_is_named(
        self, program: list[str], tmp_path: Path
    ) -> None:
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", 0))
            taken.listen()
            port = taken.getsockname()[1]
            nodes = f"127.0.0.1:{port}/127.0.0.1:1,127.0.0.1:2/127.0.0.1:3,127.0.0.1:4/127.0.0.1:5"
            done = run(
                program, *PORTS, "--data-dir", str(tmp_path), "--cluster", nodes, "--slot", "0"
            )
        assert done.returncode == 3
        # Advice to use port 0 would follow on another line.
        last_line = done.stderr.splitlines()[-1]
        assert last_line.startswith(f"{program_name(program)}: --peer-listen 127.0.0.1:{port}: ")
        assert "Traceback" not in done.stderr

    def test_a_directory_that_is_damaged(self, program: list[str], tmp_path: Path) -> None:
        with Server(program, data_dir=str(tmp_path)):
            pass
        path = tmp_path / "identity"
        path.write_bytes(path.read_bytes()[:-1] + b"x")
        assert "move this directory away" in self.refusal(program, "--data-dir", str(tmp_path))

    def test_check_finds_what_a_start_would_and_touches_nothing(
        self, program: list[str], tmp_path: Path
    ) -> None:
        def check(path: Path) -> subprocess.CompletedProcess[str]:
            return run(program, *PORTS, "--data-dir", str(path), "--check")

        def content(path: Path) -> dict[str, bytes]:
            return {found.name: found.read_bytes() for found in path.iterdir()}

        used, empty = tmp_path / "used", tmp_path / "empty"
        empty.mkdir()
        with Server(program, data_dir=str(used)) as server, PlainClient(server.address) as client:
            client.hold(b"key")
        before = content(used)
        assert check(used).returncode == check(empty).returncode == 0
        assert content(used) == before
        assert content(empty) == {}
        (used / "wal-000000000001").unlink()
        done = check(used)
        assert done.returncode == 4, done
        assert content(used).keys() == before.keys() - {"wal-000000000001"}

    def test_check_makes_no_directory(self, program: list[str], tmp_path: Path) -> None:
        path = tmp_path / "new"
        done = run(program, *PORTS, "--data-dir", str(path), "--check")
        assert (done.returncode, done.stdout) == (0, f"{program_name(program)} would start\n")
        assert not path.exists()


def test_a_restored_server_says_for_how_long_it_grants_nothing(
    program: list[str], tmp_path: Path
) -> None:
    replica = Replica()
    replica.index = 1
    replica.table.hold_grants_until(3_600_000_000_000)
    write_snapshot(tmp_path, replica)
    with durable(program, tmp_path) as server:
        server.logs(r"granted for 3[56]\d\d s")
        assert 3_500 < status(server)["node"]["grants_held_s"] <= 3_600


def test_a_snapshot_that_can_not_be_read_is_refused(program: list[str], tmp_path: Path) -> None:
    write_snapshot(tmp_path, Replica(), index=9)
    assert "at entry 9, but its table is at entry 0" in durable(program, tmp_path).refusal()
