"""Tests that requests to a server on this machine go to no proxy."""

import os
import socket
import subprocess
import sys

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.testing import ServerThread

from tests.programs.admin_tool import at


@pytest.fixture
def python_behind_proxy():
    """A function that runs Python with a proxy that refuses all connections."""
    with socket.socket() as proxy:
        proxy.bind(("127.0.0.1", 0))
        variables = {name: text for name, text in os.environ.items() if "proxy" not in name.lower()}
        variables["http_proxy"] = f"http://127.0.0.1:{proxy.getsockname()[1]}"
        yield lambda *words: subprocess.run(
            [sys.executable, *words], env=variables, capture_output=True, timeout=2 * WAIT_S
        )


def test_the_pages_of_a_test_server(python_behind_proxy):
    program = (
        "from ticketing_server.testing import ServerThread\n"
        "with ServerThread() as server: print(server.get('/readyz'))"
    )
    done = python_behind_proxy("-c", program)
    assert done.stdout.split() == [b"ready"], done.stderr


def test_the_admin_tool(python_behind_proxy):
    with ServerThread(admin_listen="127.0.0.1:0") as server:
        done = python_behind_proxy("-m", "ticketing_server.admin", *at(server), "status")
    assert done.returncode == 0, done.stderr
