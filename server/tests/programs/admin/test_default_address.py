"""Tests the admin commands' default socket, in namespaces that have their own /run and ports."""

import os
import select
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.admin.cli.errors import NO_ANSWER

from tests.programs.admin_tool import PYTHON_TOOL, RUST_TOOL, Tool
from tests.programs.servers import Server
from tools.builds.environments import ROOT

SOCKET = Path("/run/ticketing/admin.sock")
ADVICE = (
    f"; if the server is running, add unix:{SOCKET} to its TICKETING_ADMIN_LISTEN and restart it,"
    " or name its admin port with --address"
)
_PREPARE = 'ip link set lo up && mount -t tmpfs none /run && mkdir /run/ticketing && exec "$@"'


def _use_the_default(tool: Tool, program: list[str]) -> None:
    os.environ["TICKETING_ADMIN_SECRET"] = secret = "the-admin-secret-of-this-test"
    os.umask(0)
    with socket.create_server(("127.0.0.1", 5229)) as stranger:
        said = tool.refusal(NO_ANSWER, "status", "--timeout", "1s")
        assert not select.select([stranger], [], [], 0)[0], "the tool has tried TCP"
        assert said == f"can't connect to unix:{SOCKET} (No such file or directory){ADVICE}"

        # The second server finds the socket that the first has left.
        for _ in range(2):
            variables = {"TICKETING_ADMIN_SECRET": secret}
            with Server(program, env=variables, admin_listen=f"unix:{SOCKET}") as server:
                assert SOCKET.stat().st_mode & 0o777 == 0o600
                tool.output("status")
                server.kill()
            assert tool.refusal(NO_ANSWER, "status").endswith(f"(Connection refused){ADVICE}")
        assert not select.select([stranger], [], [], 0)[0], "the tool has tried TCP"


def test_the_default_is_a_private_socket_and_never_tcp(tool: Tool, program: list[str]) -> None:
    unshare = ["unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc"]
    if os.geteuid() != 0 or not all(map(shutil.which, ("unshare", "ip"))):
        pytest.skip("namespaces require root, and the programs unshare and ip")
    if subprocess.run([*unshare, "true"], check=False).returncode:
        pytest.skip("this system doesn't allow new namespaces")
    paths = [os.environ.get("PYTHONPATH", ""), str(ROOT), str(ROOT / "server")]
    inside = [sys.executable, "-m", __name__, tool.name, *program]
    subprocess.run(
        [*unshare, "sh", "-c", _PREPARE, "sh", *inside],
        timeout=5 * WAIT_S,
        check=True,
        env=os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, paths))},
    )


if __name__ == "__main__":
    _use_the_default(RUST_TOOL if sys.argv[1] == RUST_TOOL.name else PYTHON_TOOL, sys.argv[2:])
