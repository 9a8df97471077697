"""Tests the script that the package's timer runs to take a backup."""

import os
import select
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from containers import DEPLOY, START_TIMEOUT_S
from tests.patience import eventually, wait_until_ready
from tests.programs.full_follower import with_a_full_follower
from tests.programs.servers import Cluster, status
from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerProcess, make_certificates

ADVICE = "add unix:/run/ticketing/admin.sock to TICKETING_ADMIN_LISTEN"
SECRET = {"TICKETING_ADMIN_SECRET": "the-admin-secret-of-this-test"}


class Backups:
    """A durable ticketingd, and the script that backs it up."""

    def __init__(self, daemon: Path, home: Path) -> None:
        self.daemon, self.home, self.folder = daemon, home, home / "our backups"
        (home / "bin").mkdir()
        (home / "bin/ticketingd").symlink_to(daemon)
        self.start("data")

    def start(self, name: str, **settings: str) -> None:
        self.data, self.address = self.home / name, f"unix:{self.home}/{name}.socket"
        settings = {"data_dir": str(self.data), "admin_listen": self.address, **settings}
        self.server = ServerProcess(**settings)
        self.server.program = [str(self.daemon)]
        self.server.start()

    def run(self, code: int = 0, *words: str, **changed: str) -> str:
        variables = {
            "PATH": f"{self.home}/bin:{os.environ['PATH']}",
            "TICKETING_DATA_DIR": str(self.data),
            "TICKETING_ADMIN_LISTEN": self.address,
            "BACKUP_DIR": str(self.folder),
            "BACKUP_KEEP": "2",
        }
        done = subprocess.run(
            [DEPLOY / "package/backup", *words],
            env=clean_environment() | variables | changed,
            capture_output=True,
            text=True,
            timeout=START_TIMEOUT_S,
        )
        assert done.returncode == code, done.stderr
        return done.stderr

    @property
    def sockets(self) -> dict[str, str]:
        """The setting that gives each node of a cluster an admin socket, after its port."""
        return {"admin_listen": f"127.0.0.1:0,unix:{self.home}/{{slot}}.socket"}

    def replace_sleep(self, script: str) -> None:
        (self.home / "bin/sleep").write_text(f"#!/bin/sh\n{script}\n")
        (self.home / "bin/sleep").chmod(0o755)

    def files(self) -> list[str]:
        return sorted(os.listdir(self.folder))


@pytest.fixture
def backups(daemon: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Backups]:
    made = Backups(daemon, tmp_path_factory.mktemp("b"))
    yield made
    made.server.close()


def test_backups_push_out_only_older_ones_of_their_own_cluster(backups: Backups) -> None:
    backups.run()
    (first,) = backups.files()
    assert (backups.folder / first).stat().st_mode & 0o777 == 0o600
    (backups.folder / "notes.snap").touch()
    backups.run()
    backups.run()
    good = backups.files()
    assert (len(good), first in good, good[-1]) == (3, False, "notes.snap")
    backups.server.close()
    backups.start("empty")
    for _ in range(3):
        backups.run()
    assert len(backups.files()) == 5
    assert set(good) <= set(backups.files())


def test_backups_from_the_future_are_neither_counted_nor_removed(backups: Backups) -> None:
    backups.run()
    (first,) = backups.files()
    future = [f"{digit}{first[1:]}" for digit in "789"]
    for name in future:
        (backups.folder / name).touch()
    backups.run()
    kept, second, *rest = backups.files()
    assert (kept, rest) == (first, future)
    backups.run()
    kept, _, *rest = backups.files()
    assert (kept, rest) == (second, future)


@pytest.mark.slow
def test_a_node_without_a_leader_pushes_out_no_backup(backups: Backups, tmp_path: Path) -> None:
    with Cluster(
        [str(backups.daemon)], tmp_path, restart_grace="1ms", **backups.sockets
    ) as cluster:
        cluster.start()
        wait_until_ready(node := cluster.nodes[2])
        _, backups.address = node.values("admin-listen")
        backups.run()
        (good,) = backups.files()
        cluster.kill(0)
        cluster.kill(1)
        eventually(lambda: status(node)["node"]["leader_slot"] is None, "it has no leader")
        backups.replace_sleep("")
        for _ in range(2):
            said = backups.run(6, BACKUP_KEEP="1")
            kept, doubtful = backups.files()
            assert kept == good
            assert doubtful.endswith(".no-leader")
            assert doubtful in said

        cluster.launch(2)
        _, backups.address = cluster.nodes[2].values("admin-listen")
        assert backups.run(6, BACKUP_KEEP="1").count("use another node") == 1
        assert backups.files() == [good, doubtful]

        # The other nodes come back while the script waits.
        os.mkfifo(gate := tmp_path / "gate")
        backups.replace_sleep(f"[ ! -p '{gate}' ] || cat '{gate}' 3> '{tmp_path}/waits'")
        with ThreadPoolExecutor() as pool, gate.open("r+b", buffering=0):
            waiting = pool.submit(backups.run, BACKUP_KEEP="1")
            eventually((tmp_path / "waits").exists, "the script waits")
            cluster.launch(0, 1)
            wait_until_ready(*cluster.nodes)
            gate.unlink()
        assert waiting.result() == ""
        kept, new = backups.files()
        assert (kept, new.endswith(".snap")) == (doubtful, True)


@pytest.mark.slow
def test_a_follower_with_a_full_disk_pushes_out_no_backup(backups: Backups, tmp_path: Path) -> None:
    with with_a_full_follower([str(backups.daemon)], tmp_path, **backups.sockets) as (
        cluster,
        ballast,
    ):
        _, backups.address = cluster.nodes[0].values("admin-listen")
        backups.run()
        (good,) = backups.files()
        _, backups.address = cluster.nodes[2].values("admin-listen")
        backups.replace_sleep("")
        said = backups.run(6, BACKUP_KEEP="1")
        kept, doubtful = backups.files()
        assert (kept, doubtful.endswith(".no-leader"), doubtful in said) == (good, True, True)
        assert ("the disk is full" in said, "no leader" in said) == (True, False)
        ballast.unlink()
        wait_until_ready(*cluster.nodes)
        assert backups.run() == ""


@pytest.mark.parametrize(
    "name",
    # systemd drops the space after a closing quote.
    ["nfs # the other machine", "nfs\t#other", "nfs# the other machine", "nfs # see /etc/fstab"],
)
def test_no_folder_is_created_for_a_comment(backups: Backups, name: str) -> None:
    backups.folder, before = backups.home / name, os.listdir(backups.home)
    assert "move the comment to a line of its own" in backups.run(2)
    assert os.listdir(backups.home) == before
    backups.folder.mkdir(parents=True)
    assert backups.run().startswith("warning: BACKUP_DIR ")
    assert len(backups.files()) == 1


@pytest.mark.parametrize("name", ["a#b", "our backups/#1", "a#b/our backups"])
def test_a_folder_may_have_a_number_sign(backups: Backups, name: str) -> None:
    backups.folder = backups.home / name
    assert (backups.run(), len(backups.files())) == ("", 1)


def test_a_unix_socket_is_preferred_because_it_has_no_tls(backups: Backups) -> None:
    made = make_certificates(backups.home)
    tls = {"admin_tls_cert": str(made.server_cert), "admin_tls_key": str(made.server_key)}
    backups.server.close()
    backups.start("tls", admin_listen=f"127.0.0.1:0,unix:{backups.home}/a socket", **tls)
    variables = {f"TICKETING_{name.upper()}": value for name, value in tls.items()}
    port, unix = backups.server.values("admin-listen")
    backups.address = f"{port},unix:{backups.home}/out-of-sight, {unix} "
    backups.run(**variables)
    backups.run(0, "--tls-ca", str(made.ca), **variables)
    backups.address = port
    assert ADVICE in backups.run(2, **variables)


@pytest.mark.parametrize("name", ["TICKETING_ADMIN_LISTEN", "TICKETING_ADMIN_ADDRESS"])
@pytest.mark.parametrize("words", [(), ("--tls-name", "a.example")], ids=["plain", "only a name"])
def test_no_secret_goes_to_a_port_without_tls(
    backups: Backups, name: str, words: tuple[str, ...]
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as stranger:
        variables = SECRET | {"TICKETING_ADMIN_LISTEN": ""}
        variables[name] = f"127.0.0.1:{stranger.getsockname()[1]}"
        assert ADVICE in backups.run(2, *words, "--timeout=1s", **variables)
        assert not select.select([stranger], [], [], 0)[0]


def test_no_secret_goes_to_a_socket_that_any_user_could_have_made(backups: Backups) -> None:
    (shared := backups.home / "tmp").mkdir()
    shared.chmod(0o1777)
    with socket.socket(socket.AF_UNIX) as stranger:
        stranger.bind(f"{shared}/admin")
        stranger.listen()
        backups.address = f"unix:{shared}/admin,{backups.address}"
        backups.run(0, "--timeout=1s", **SECRET)
        assert not select.select([stranger], [], [], 0)[0]


def test_a_stopped_server_is_named_as_the_cause(backups: Backups) -> None:
    assert backups.server.terminate() == 0
    assert "the server is stopped" in backups.run(3)


@pytest.mark.parametrize("step", ["status", "snapshot", "restore"])
def test_nothing_is_removed_if_a_step_fails(backups: Backups, step: str) -> None:
    backups.run()
    before = backups.files()
    (program := backups.home / "bin/ticketingd").unlink()
    program.write_text(f'#!/bin/sh\n[ "$2" != {step} ] || exit 5\nexec "{backups.daemon}" "$@"\n')
    program.chmod(0o755)
    backups.run(5, BACKUP_KEEP="1")
    assert backups.files() == before


def test_wrong_settings_for_backups_are_named(backups: Backups) -> None:
    for name, value, cause in (
        ("BACKUP_KEEP", "0", "BACKUP_KEEP must be a number"),
        ("BACKUP_KEEP", "7 # days", "BACKUP_KEEP must be a number"),
        ("BACKUP_DIR", "~/backups", "must begin with /"),
        ("BACKUP_DIR", f"{backups.home}/bin/../data/backups", "outside the data directory"),
        ("TICKETING_ADMIN_LISTEN", "", ADVICE),
        ("TICKETING_DATA_DIR", "off", "only in memory"),
    ):
        assert cause in backups.run(2, **{name: value})
    assert not backups.folder.exists()


def test_a_server_whose_directory_is_set_elsewhere_is_backed_up(backups: Backups) -> None:
    said = backups.run(2, TICKETING_DATA_DIR="", BACKUP_DIR="/var/lib/ticketing/data/backups")
    assert "outside the data directory" in said
    backups.run(TICKETING_DATA_DIR="")
    assert len(backups.files()) == 1
