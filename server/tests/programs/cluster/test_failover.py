"""Tests durability, leadership and shutdown with real server and cluster processes."""

from __future__ import annotations

import asyncio
import errno
import json
import resource
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
import ticketing.sync
from ticketing_server.driver.node_driver import ClusterDriver
from ticketing_server.protocol import constants_gen as c
from ticketing_server.storage import store
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.testing import (
    ClusterProcesses,
    ServerProcess,
    ServerThread,
    free_ports,
    make_certificates,
    running_cluster,
)

from tests.patience import WAIT_S, eventually, wait_until_ready
from tests.plain_client import PlainClient

SECRET = "0123456789abcdef0123456789abcdef"


def metrics(server: ServerProcess) -> dict[str, float]:
    with urlopen(f"{server.http_url}/metrics", timeout=WAIT_S) as answer:
        lines = answer.read().decode().splitlines()
    return {
        name: float(value)
        for name, _, value in (line.rpartition(" ") for line in lines if not line.startswith("#"))
    }


def end_of(server: ServerProcess) -> int:
    assert server.process is not None
    return server.process.wait(WAIT_S)


def name_in(done: subprocess.CompletedProcess[str]) -> str:
    return "ticketingd" if done.args[0].endswith("ticketingd") else "ticketing-server"


class TestDurable:
    def test_what_a_client_was_told_survives_kill_9(self, tmp_path: Path) -> None:
        listen = f"127.0.0.1:{free_ports(1)[0]}"
        with ServerProcess(SECRET, listen=listen, data_dir=str(tmp_path / "data")) as server:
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

    def test_it_is_standalone_on_the_wire(self, tmp_path: Path) -> None:
        with (
            ServerThread(SECRET, data_dir=str(tmp_path)) as server,
            PlainClient(server.address, SECRET) as client,
        ):
            mode, slot = client.greeting[8], client.greeting[9]
            assert (mode, slot) == (c.MODE_STANDALONE, c.SLOT_STANDALONE)
            assert client.welcome[0] == c.ROLE_STANDALONE
            assert client.welcome[3:35] == bytes(32)
            client.hold(b"key")

    def test_its_status_page_names_the_mode(self, tmp_path: Path) -> None:
        with ServerThread(data_dir=str(tmp_path)) as server:
            wait_until_ready(server)
            with urlopen(f"{server.http_url}/status", timeout=WAIT_S) as answer:
                status = json.load(answer)
            assert status["mode"] == "durable"
            assert status["node"]["role"] == "leader"

    def test_a_log_that_grows_becomes_a_snapshot(self, tmp_path: Path) -> None:
        with ServerThread(data_dir=str(tmp_path)) as server, PlainClient(server.address) as client:
            client.hold(b"key")
            loop = server._loop
            assert loop is not None
            driver = server.call(lambda service: service.driver)
            assert driver is not None
            file = asyncio.run_coroutine_threadsafe(driver.snapshot_now(), loop).result(WAIT_S)
            assert file
            eventually(lambda: any(tmp_path.glob("snapshot-*")), "the snapshot is kept")
        with (
            ServerThread(data_dir=str(tmp_path)) as server,
            PlainClient(server.address, client_id=2) as client,
        ):
            client.acquire(b"key")
            assert client.read_frame()[0] == c.REPLY_TIMED_OUT

    def test_a_failing_disk_ends_the_process_with_5(self, tmp_path: Path) -> None:
        with ServerProcess(data_dir=str(tmp_path / "data")) as server:
            assert server.process is not None
            with PlainClient(server.address) as client:
                client.hold(b"before")
                # From now on, any write beyond this file offset fails.
                resource.prlimit(server.process.pid, resource.RLIMIT_FSIZE, (4_096, 4_096))
                client.acquire(b"after")
                assert client.read_frame() == (0, b"")
            assert end_of(server) == 5
            assert "can't be written" in server.log
            assert "bug" not in server.log


class TestDataDirRefused:
    def refusal(self, *argv: str) -> str:
        done = subprocess.run(
            [*ServerProcess.command(), "--listen", "127.0.0.1:0", "--http-listen", "off", *argv],
            capture_output=True, text=True, timeout=WAIT_S,
        )  # fmt: skip
        assert done.returncode == 4, done
        return done.stderr

    def test_one_that_is_in_use(self, tmp_path: Path) -> None:
        with ServerThread(data_dir=str(tmp_path)):
            assert "is in use by another process" in self.refusal("--data-dir", str(tmp_path))
            assert "is in use" in self.refusal("--data-dir", str(tmp_path), "--check")

    def test_one_of_another_place(self, tmp_path: Path) -> None:
        with ServerThread(data_dir=str(tmp_path)):
            pass
        nodes = ",".join(f"127.0.0.1:{at}/127.0.0.1:{at + 3}" for at in (7_001, 7_002, 7_003))
        text = self.refusal("--data-dir", str(tmp_path), "--cluster", nodes, "--slot", "1")
        assert "belongs to a server without a cluster, not to a cluster of 3" in text

    def test_an_address_for_peers_that_is_taken_is_named(self, tmp_path: Path) -> None:
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", 0))
            taken.listen()
            port = taken.getsockname()[1]
            nodes = f"127.0.0.1:{port}/127.0.0.1:1,127.0.0.1:2/127.0.0.1:3,127.0.0.1:4/127.0.0.1:5"
            done = subprocess.run(
                [*ServerProcess.command(), "--listen", "127.0.0.1:0", "--http-listen", "off",
                 "--data-dir", str(tmp_path), "--cluster", nodes, "--slot", "0"],
                capture_output=True, text=True, timeout=WAIT_S,
            )  # fmt: skip
        assert done.returncode == 3
        # Advice to use port 0 would follow on another line.
        last_line = done.stderr.splitlines()[-1]
        assert last_line.startswith(f"{name_in(done)}: --peer-listen 127.0.0.1:{port}: ")
        assert "Traceback" not in done.stderr

    def test_one_that_is_damaged(self, tmp_path: Path) -> None:
        with ServerThread(data_dir=str(tmp_path)):
            pass
        path = tmp_path / "identity"
        path.write_bytes(path.read_bytes()[:-1] + b"x")
        assert "move this directory away" in self.refusal("--data-dir", str(tmp_path))

    def test_one_that_this_user_may_not_write(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """The server refuses to start if it lacks permission to write to its data directory.

        Restarting won't fix this error, so a service manager should not retry.
        """

        def refuse(*arguments: object, **options: object) -> None:
            raise PermissionError(errno.EACCES, "Permission denied")

        monkeypatch.setattr(ClusterDriver, "__init__", refuse)
        with pytest.raises(UnusableDirectory, match="Permission denied for the user "):
            ServerThread(data_dir=str(tmp_path)).start()

    def test_check_finds_what_a_start_would_and_touches_nothing(self, tmp_path: Path) -> None:
        def check(path: Path) -> subprocess.CompletedProcess[str]:
            return subprocess.run(
                [*ServerProcess.command(), "--listen", "127.0.0.1:0", "--http-listen", "off",
                 "--data-dir", str(path), "--check"],
                capture_output=True, text=True, timeout=WAIT_S,
            )  # fmt: skip

        def content(path: Path) -> dict[str, bytes]:
            return {found.name: found.read_bytes() for found in path.iterdir()}

        used, empty = tmp_path / "used", tmp_path / "empty"
        empty.mkdir()
        with ServerThread(data_dir=str(used)) as server, PlainClient(server.address) as client:
            client.hold(b"key")
        before = content(used)
        assert check(used).returncode == check(empty).returncode == 0
        assert content(used) == before
        assert content(empty) == {}
        (used / "wal-000000000001").unlink()
        done = check(used)
        assert done.returncode == 4, done
        assert content(used).keys() == before.keys() - {"wal-000000000001"}

    def test_check_makes_no_directory(self, tmp_path: Path) -> None:
        path = tmp_path / "new"
        done = subprocess.run(
            [*ServerProcess.command(), "--listen", "127.0.0.1:0", "--http-listen", "off",
             "--data-dir", str(path), "--check"],
            capture_output=True, text=True, timeout=WAIT_S,
        )  # fmt: skip
        assert (done.returncode, done.stdout) == (0, f"{name_in(done)} would start\n")
        assert not path.exists()


@pytest.fixture
def cluster() -> Iterator[ClusterProcesses]:
    with running_cluster(secret=SECRET) as running:
        wait_until_ready(*running.nodes)  # Two nodes can elect a leader before the third joins.
        yield running


@pytest.mark.slow
class TestCluster:
    def test_the_log_promises_no_more_than_there_is(self, cluster: ClusterProcesses) -> None:
        node = cluster.nodes[0]
        eventually(lambda: "in_cluster fingerprint=" in node.log, "the cluster was to be named")
        assert "will serve clients as soon as a majority of the nodes is running" in node.log
        assert "try it" not in node.log

    def test_clients_go_on_when_the_leader_is_killed(self, cluster: ClusterProcesses) -> None:
        with ticketing.sync.connect(cluster.url, secret=SECRET) as client:
            held = client.acquire("held", lease=600.0)
            for _ in range(2):
                leader = cluster.leader()
                cluster.kill(leader)
                with client.acquire("key") as ticket:
                    assert ticket.token > held.token
                cluster.restart(leader)
                eventually(lambda slot=leader: self.hears_leader(cluster, slot), "it is back")
            held.release()
            with ticketing.sync.connect(cluster.url, secret=SECRET) as other:
                assert other.try_acquire("held") is not None

    def test_sigterm_moves_the_lead_first(self, cluster: ClusterProcesses) -> None:
        with ticketing.sync.connect(cluster.url, secret=SECRET) as client:
            for _ in range(2):
                leader = cluster.leader()
                cluster.stop(leader)
                assert end_of(cluster.nodes[leader]) == 0
                client.acquire("key", wait_timeout=WAIT_S).release()
                assert cluster.leader() != leader
                cluster.restart(leader)
                eventually(lambda slot=leader: self.hears_leader(cluster, slot), "it is back")

    def test_an_empty_directory_joins_in_place_of_the_one_before(
        self, cluster: ClusterProcesses
    ) -> None:
        with ticketing.sync.connect(cluster.url, secret=SECRET) as client:
            client.acquire("held", lease=600.0)
            slot = (cluster.leader() + 1) % 3
            before = metrics(cluster.nodes[slot])
            assert before["ticketing_raft_is_voter"] == 1
            assert before["ticketing_raft_voters"] == 3
            cluster.kill(slot)
            cluster.wipe(slot)
            cluster.restart(slot)
            node = cluster.nodes[slot]
            wait_until_ready(node)
            assert metrics(node)["ticketing_raft_is_voter"] == 1
            # Now that the wiped node has rejoined, the other follower isn't needed for a quorum.
            cluster.kill(next(s for s in range(3) if s not in (slot, cluster.leader())))
            client.acquire("key").release()

    def test_a_leader_that_was_paused_is_no_leader_when_it_goes_on(
        self, cluster: ClusterProcesses
    ) -> None:
        leader = cluster.leader()
        term = metrics(cluster.nodes[leader])["ticketing_raft_term"]
        cluster.pause(leader)
        eventually(
            lambda: any(
                metrics(cluster.nodes[slot])["ticketing_raft_is_leader"]
                for slot in range(3)
                if slot != leader
            ),
            "another one leads",
        )
        cluster.resume(leader)
        eventually(
            lambda: metrics(cluster.nodes[leader])["ticketing_raft_term"] > term, "its term is over"
        )
        eventually(lambda: self.hears_leader(cluster, leader), "it follows")

    def test_without_a_majority_nobody_is_ready(self, cluster: ClusterProcesses) -> None:
        leader = cluster.leader()
        node = cluster.nodes[leader]
        assert (node.values("slot"), node.values("mode")) == ([str(leader)], ["cluster"])
        wait_until_ready(node)
        for slot in range(3):
            if slot != leader:
                cluster.kill(slot)

        def refused() -> bool:
            try:
                with urlopen(f"{node.http_url}/readyz", timeout=WAIT_S):
                    return False
            except HTTPError as error:
                return error.code == 503 and b"no leader is known" in error.read()

        eventually(refused, "not ready")
        found = metrics(node)
        assert found["ticketing_raft_has_leader"] == 0
        assert found[f'ticketing_raft_peer_up{{peer="{(leader + 1) % 3}"}}'] == 0

    def test_all_killed_at_once_come_back_with_all(self, cluster: ClusterProcesses) -> None:
        with ticketing.sync.connect(cluster.url, secret=SECRET) as client:
            held = client.acquire("held", lease=600.0)
            for slot in range(3):
                cluster.kill(slot)
            for slot in range(3):
                cluster.restart(slot)
            assert client.acquire("key").token > held.token
            with ticketing.sync.connect(cluster.url, secret=SECRET) as other:
                assert other.try_acquire("held") is None

    def test_a_full_disk_gives_up_the_lead_and_loses_nothing(
        self, cluster: ClusterProcesses
    ) -> None:
        leader = cluster.leader()
        process = cluster.nodes[leader].process
        assert process is not None
        with ticketing.sync.connect(cluster.url, secret=SECRET) as client:
            held = client.acquire("held", lease=600.0)
            # With this file size limit, the node can keep writing to its current log segment, but
            # it can't create a new segment.
            limit = store.DEFAULT_SIZES.first - 4_096
            resource.prlimit(process.pid, resource.RLIMIT_FSIZE, (limit, resource.RLIM_INFINITY))
            give_up_s = time.monotonic() + WAIT_S
            keys = [f"{'k' * 100}{number}" for number in range(200)]
            while "disk_full" not in cluster.nodes[leader].log:
                assert time.monotonic() < give_up_s, "the disk is full"
                client.acquire_set(keys[:16]).release()
            assert cluster.leader() != leader
            assert client.acquire("key").token > held.token
            resource.prlimit(
                process.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY)
            )
            eventually(lambda: "the log can grow again" in cluster.nodes[leader].log, "room again")
            assert "File too large" in cluster.nodes[leader].log
            process.send_signal(signal.SIGTERM)
            assert process.wait(WAIT_S) == 0

    def test_peers_speak_tls_and_take_only_certificates_of_their_authority(
        self, tmp_path: Path
    ) -> None:
        files = make_certificates(tmp_path)
        tls = {
            "peer_tls_cert": str(files.server_cert),
            "peer_tls_key": str(files.server_key),
            "peer_tls_ca": str(files.ca),
        }
        with running_cluster(secret=SECRET, **tls) as cluster:
            with ticketing.sync.connect(cluster.url, secret=SECRET) as client:
                client.acquire("key").release()
            leader = cluster.leader()
            assert 'use="peer"' in str(metrics(cluster.nodes[leader]))
            # A node with a certificate from a different CA is rejected.
            (tmp_path / "other").mkdir()
            other = make_certificates(tmp_path / "other")
            slot = (leader + 1) % 3
            cluster.kill(slot)
            cluster.nodes[slot]._flags |= {
                "peer-tls-cert": str(other.server_cert), "peer-tls-key": str(other.server_key),
            }  # fmt: skip
            before = [len(node.log) for node in cluster.nodes]
            cluster.restart(slot)
            eventually(
                lambda: any(
                    "certificate was rejected" in node.log[length:]
                    for node, length in zip(cluster.nodes, before, strict=True)
                ),
                "the certificate is rejected",
            )
            assert not self.hears_leader(cluster, slot)

    def test_the_cluster_secret_rotates_without_a_pause(self, tmp_path: Path) -> None:
        path = tmp_path / "cluster.secret"
        path.write_text("old the-first-cluster-secret\n")
        with running_cluster(secret=SECRET, cluster_secret_file=str(path)) as cluster:
            wait_until_ready(*cluster.nodes)
            before_logs = [len(node.log) for node in cluster.nodes]
            for lines in (
                "old the-first-cluster-secret\nnew the-second-cluster-secret\n",
                "new the-second-cluster-secret\nold the-first-cluster-secret\n",
                "new the-second-cluster-secret\n",
            ):
                path.write_text(lines)
                for node in cluster.nodes:
                    before = node.log.count("what=peers")
                    assert node.process is not None
                    node.process.send_signal(signal.SIGHUP)
                    eventually(
                        lambda n=node, b=before: n.log.count("what=peers") > b, "it is reloaded"
                    )
            for node, length in zip(cluster.nodes, before_logs, strict=True):
                assert "different cluster secrets" not in node.log[length:]
            wait_until_ready(*cluster.nodes)
            leader = cluster.leader()
            slot = (leader + 1) % 3
            cluster.kill(slot)
            cluster.restart(slot)
            eventually(lambda: self.hears_leader(cluster, slot), "the new secret opens")
            cluster.kill(slot)
            # The running nodes watch their file, so the outdated secret needs a file of its own.
            outdated = tmp_path / "outdated.secret"
            outdated.write_text("old the-first-cluster-secret\n")
            cluster.nodes[slot]._flags["cluster-secret-file"] = str(outdated)
            cluster.restart(slot)
            eventually(
                lambda: "different cluster secrets" in cluster.nodes[leader].log, "it is refused"
            )
            assert not self.hears_leader(cluster, slot)

    def hears_leader(self, cluster: ClusterProcesses, slot: int) -> bool:
        status = cluster.status(slot)
        return status is not None and status["node"]["leader_slot"] is not None
