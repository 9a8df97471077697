"""Tests server processes and `ticketing-admin` while a name server is silent."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.testing import make_certificates, start_together

from tests.patience import wait_until_ready
from tests.programs.servers import Server, is_static
from tests.programs.system_faults import HANG, SystemFaults
from tools.builds.environments import ROOT
from tools.testing.name_server import NameServer

SECRET = "0123456789abcdef0123456789abcdef"


@pytest.mark.parametrize("setting", ["listen", "http_listen", "admin_listen", "peer_listen"])
def test_sigterm_ends_a_server_that_waits_for_its_own_name(
    program: list[str], setting: str, tmp_path: Path
) -> None:
    secret_file = tmp_path / "admin-secret"
    secret_file.write_text(SECRET[::-1])
    secret_file.chmod(0o600)
    files = make_certificates(tmp_path)
    settings = {
        "admin_listen": "127.0.0.1:0",
        "admin_secret_file": str(secret_file),
        "admin_tls_cert": str(files.server_cert),
        "admin_tls_key": str(files.server_key),
        setting: "a.example:0",
    }
    if setting == "peer_listen":
        members = ",".join(f"127.0.0.1:{port}/127.0.0.1:{port + 3}" for port in (1, 2, 3))
        settings |= {"cluster": members, "slot": "2", "data_dir": str(tmp_path / "data")}
    env = {"TICKETING_CLUSTER_SECRET": SECRET * 2} if "cluster" in settings else {}
    with closing(Server(program, SECRET, env, allow_plaintext="on", **settings)) as server:
        faults = SystemFaults(tmp_path / "faults", server)
        faults.resolve("a.example", HANG)
        server.begin()
        eventually(lambda: "a.example" in faults.look_ups() or not server.alive, "it asks DNS")
        assert server.terminate() == 0, server.log
        assert "DNS" in server.log


def _node(program: list[str], folder: Path, slot: int, host: str) -> Server:
    cluster = ",".join(
        f"{name}.example:5226/127.0.0.1:{6000 + number}" for number, name in enumerate("abc")
    )
    return Server(
        program,
        SECRET,
        env={"TICKETING_CLUSTER_SECRET": SECRET[::-1]},
        cluster=cluster,
        allow_plaintext="on",
        slot=str(slot),
        listen=f"127.0.0.1:{6000 + slot}",
        peer_listen=f"{host}:5226",
        data_dir=str(folder / str(slot)),
    )


def _expect_a_grant() -> None:
    url = "ticketing://127.0.0.1:6000,127.0.0.1:6001,127.0.0.1:6002"
    with ticketing.sync.connect(url, secret=SECRET) as client:
        client.acquire("key", wait_timeout=WAIT_S).release()


def _run_cluster(folder: Path, program: list[str]) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    records = {f"{name}.example": f"127.0.1.{n}" for n, name in enumerate("abc", 1)}
    NameServer("127.0.0.2", records).state = "silent"
    dns = NameServer("127.0.0.3", records)
    (conf := folder / "resolv.conf").write_text("nameserver 127.0.0.2\nnameserver 127.0.0.3\n")
    subprocess.run(["mount", "--bind", conf, "/etc/resolv.conf"], check=True)
    with ExitStack() as stack:
        a, b, c, moved = (
            stack.enter_context(closing(_node(program, folder, slot, host)))
            for slot, host in (
                *enumerate(("a.example", "127.0.1.2", "127.0.1.3")),
                (2, "127.0.1.9"),
            )
        )
        start_together((a, b, c))
        wait_until_ready(a, b, c)
        # A static program may have musl, which asks all name servers at once.
        assert is_static(program) or "the DNS look-up of b.example is taking over 1 s" in a.log

        # A restarted node rejoins, so the cluster survives the loss of another.
        assert a.terminate() == 0
        a.start()
        wait_until_ready(a)
        assert c.terminate() == 0
        _expect_a_grant()

        dns.records["c.example"] = "127.0.1.9"
        moved.start()
        wait_until_ready(moved)
        eventually(lambda: a.log.count("peer_up") >= 5, "the first node finds the moved node")

        # From now on, a look-up takes five minutes, which is longer than `terminate` waits.
        conf.write_text("nameserver 127.0.0.2\n" * 2 + "options timeout:30 attempts:5\n")
        assert b.terminate() == 0
        b.start()
        assert moved.terminate() == 0
        wait_until_ready(a, b)
        _expect_a_grant()
        assert (a.terminate(), b.terminate()) == (0, 0)

    admin = [Path(sys.executable).with_name("ticketing-admin"), "--address", "a.example:5229"]
    done = subprocess.run(
        [*admin, "--timeout", "1s", "status"], capture_output=True, text=True, timeout=WAIT_S
    )
    assert "DNS" in done.stderr, done.stderr


@pytest.mark.slow
def test_a_cluster_works_although_the_first_name_server_is_silent(
    program: list[str], tmp_path: Path
) -> None:
    unshare = ["unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc"]
    if (
        sys.platform != "linux"
        or os.geteuid() != 0
        or not all(map(shutil.which, ("unshare", "ip")))
    ):
        pytest.skip("namespaces require Linux, root, and the programs unshare and ip")
    if subprocess.run([*unshare, "true"], check=False).returncode:
        pytest.skip("this system doesn't allow new namespaces")
    inside = [sys.executable, "-m", __name__, tmp_path, *program]
    subprocess.run(
        [*unshare, *inside],
        timeout=5 * WAIT_S,
        check=True,
        env=os.environ | {"PYTHONPATH": f"{ROOT}:{ROOT}/server"},
    )


if __name__ == "__main__":
    _run_cluster(Path(sys.argv[1]), sys.argv[2:])
