"""Runs the program of the arm64 package under emulation, beside this machine's ticketingd.

`./nox -s before-release -- --only arm64` builds the package first.
"""

import subprocess
from contextlib import closing
from pathlib import Path

import pytest
import ticketing.sync
from tests.patience import wait_until_ready
from tests.programs.admin_tool import at, give_lead
from tests.programs.servers import ADMIN, Cluster, Server, run, state, ticketingd
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.testing import make_certificates

from tools.builds import arm64

ARM64 = [str(arm64.EMULATED)]
SECRET = "what-the-clients-of-a-test-know"
ELF_MACHINE_OF_ARM64 = 183

pytestmark = pytest.mark.skipif(not arm64.EMULATED.exists(), reason="the package isn't built")


def test_the_package_is_for_arm64() -> None:
    (package,) = arm64.PACKAGES.glob("*.deb")
    assert subprocess.check_output(["dpkg-deb", "--field", package, "Architecture"]) == b"arm64\n"
    assert int.from_bytes(arm64.PROGRAM.read_bytes()[18:20], "little") == ELF_MACHINE_OF_ARM64


def test_a_mixed_cluster_fails_over_in_both_directions(tmp_path: Path) -> None:
    files = make_certificates(tmp_path)
    tls = {
        "peer_tls_cert": files.server_cert,
        "peer_tls_key": files.server_key,
        "peer_tls_ca": files.ca,
    }
    settings = {name: str(path) for name, path in tls.items()}
    settings["admin_listen"] = f"unix:{tmp_path}/{{slot}}.socket"
    with Cluster(ticketingd(), tmp_path, secret=SECRET, **settings) as cluster:
        cluster.nodes[0].program = ARM64
        cluster.start()
        with ticketing.sync.connect(cluster.url, secret=SECRET) as client:
            held = []
            # Without one of the other two, the emulated node is part of every majority.
            for leader in (0, 1):
                give_lead(cluster, leader)
                held.append(client.acquire(f"before/{leader}", lease=600))
                cluster.kill(leader)
                held.append(client.acquire(f"after/{leader}", lease=600, wait_timeout=WAIT_S))
                cluster.restart(leader)
            give_lead(cluster, 0)
            for ticket in held:
                ticket.extend()
            assert [it.token for it in held] == sorted({it.token for it in held})
            eventually(lambda: len(set(map(state, cluster.nodes))) == 1, "all checksums agree")


@pytest.mark.parametrize("starts_on_arm64", [True, False])
def test_a_data_directory_moves_between_the_two(starts_on_arm64: bool, tmp_path: Path) -> None:
    programs = [ARM64, ticketingd()] if starts_on_arm64 else [ticketingd(), ARM64]
    tokens = {}
    for turn, program in enumerate((*programs, programs[0])):
        with closing(Server(program, data_dir=str(tmp_path / "data"), **ADMIN)) as server:
            server.start()
            wait_until_ready(server)
            with ticketing.sync.connect(server.url) as client:
                assert {key: client.inspect(key).holders[0].token for key in tokens} == tokens
                for part in ("snapshot", "log"):
                    ticket = client.acquire(f"注文/{turn} in the {part}", lease=3_600)
                    assert ticket.token > max(tokens.values(), default=0)
                    tokens[ticket.key] = ticket.token
                    ticket.hand_over()
                    if part == "snapshot":
                        done = run(program, "admin", "snapshot", f"{tmp_path}/{turn}", *at(server))
                        assert done.returncode == 0, done.stderr
