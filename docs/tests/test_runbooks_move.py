"""Follows the page on moving a durable server between the two programs."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from machines import Machine, Site
from runbooks import Reader, follows

from tools.environments import ROOT

pytestmark = pytest.mark.slow
CHECK, THERE, BACK = "move.md#check-first", "move.md#move-to-ticketingd", "move.md#move-back"


@pytest.fixture
def daemon() -> Path:
    """The program ticketingd. The variable TICKETINGD names a build to use."""
    if built := os.environ.get("TICKETINGD"):
        return Path(built)
    if shutil.which("cargo") is None:
        pytest.skip("cargo is missing: https://rustup.rs")
    build = ["cargo", "build", "--profile=checked", "-pticketingd", "--target-dir=target"]
    subprocess.run(build, cwd=ROOT / "server/engine", check=True)
    return ROOT / "server/engine/target/checked/ticketingd"


def acquire(server: Machine, key: str, code: int = 0) -> str:
    """Ask for a key from the server's own machine, and keep the ticket."""
    return server.run(f"ticketing acquire -q --no-wait --lease 1h {key}", code)


def token_of(ticket: str) -> int:
    return int(ticket.partition(":")[0])


@follows("move.md", CHECK, THERE, BACK)
def test_a_durable_server_keeps_its_tickets_in_both_directions(
    site: Site, reader: Reader, daemon: Path
) -> None:
    server = site.single()
    server.variables |= site.office.variables
    server.variables["PATH"] += f":{daemon.parent}"
    server.run(f"echo 127.0.0.1 localhost {server.host} > /etc/hosts")
    first = acquire(server, "first")

    (compare,) = reader.blocks(CHECK)
    token_file = "/etc/ticketing/console-token"
    lacking = {"listen_v3": "127.0.0.1:5226", "http_host": "a", "http_token_file": token_file}
    for name, value in lacking.items():
        server.set(**{name: value})
        assert f"TICKETING_{name.upper()} is not supported" in reader.run(compare, server, code=2)
        server.set(**{name: ""})
    server.set(max_memory="1GiB")
    limits = reader.run(compare, server)
    for name in ("max-waiters", "max-held-keys"):
        in_python, in_daemon = map(int, re.findall(rf"(?m)^{name} +(\d+)", limits))
        assert in_python < in_daemon
    reader.get(server, "/status")

    reader.run(*reader.blocks("backup.md#take-a-backup"), server)
    reader.run(*reader.blocks(THERE), server)
    assert "/usr/local/bin/ticketingd" in reader.saw(
        server.run("cat /etc/systemd/system/ticketing.service")
    )
    assert 'engine="ticketingd"' in server.get("/metrics")
    acquire(server, "first", code=75)
    second = acquire(server, "second")
    assert token_of(second) > token_of(first)
    assert "second" in reader.admin(server, "tickets")

    reader.run(*reader.blocks(BACK), server)
    assert 'engine="ticketingd"' not in server.get("/metrics")
    for key in ("first", "second"):
        acquire(server, key, code=75)
    assert token_of(acquire(server, "third")) > token_of(second)
