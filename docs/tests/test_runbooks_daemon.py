"""Follows the sections that involve both servers: moving, backups, and the admin port."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from machines import Machine, Site, eventually
from runbooks import Reader, follows
from test_runbooks_recovery import RESTORE, choose

from tools.environments import ROOT

pytestmark = pytest.mark.slow
CHECK, THERE, BACK = "move.md#check-first", "move.md#move-to-ticketingd", "move.md#move-back"
BACKUP = "backup.md#take-a-backup"
ADMIN_SECRET = "/etc/ticketing/admin-secret"
GRPC_CALL = f"""
import grpc
from ticketing_server.admin import admin_pb2 as pb
(service,) = pb.DESCRIPTOR.services_by_name.values()
call = grpc.insecure_channel("127.0.0.1:5229").unary_unary(f"/{{service.full_name}}/Status")
secret = open("{ADMIN_SECRET}").read().strip()
assert call(b"", metadata=[("authorization", "Bearer " + secret)])
"""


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


@pytest.fixture
def server(site: Site, daemon: Path) -> Machine:
    """A durable ticketing-server, on a machine that also has ticketingd and a client."""
    machine = site.single()
    machine.variables |= site.office.variables
    machine.variables["PATH"] += f":{daemon.parent}"
    machine.run(f"echo 127.0.0.1 localhost {machine.host} > /etc/hosts")
    return machine


def acquire(server: Machine, key: str, code: int = 0) -> str:
    """Ask for a key from the server's own machine, and keep the ticket."""
    return server.run(f"ticketing acquire -q --no-wait --lease 1h {key}", code)


def token_of(ticket: str) -> int:
    return int(ticket.partition(":")[0])


@follows("move.md", CHECK, THERE, BACK)
def test_a_durable_server_keeps_its_tickets_in_both_directions(
    server: Machine, reader: Reader
) -> None:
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

    reader.run(*reader.blocks(BACKUP), server)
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


@follows(BACKUP)
def test_each_server_starts_from_the_backup_of_the_other(server: Machine, reader: Reader) -> None:
    stop, restore, start = reader.blocks(RESTORE)
    for move, key in ((THERE, "first"), (BACK, "second")):
        token = token_of(acquire(server, key))
        server.run("rm -f backup.snap")
        reader.run(*reader.blocks(BACKUP), server)
        reader.run(*reader.blocks(move), server)
        reader.run(stop, server)
        choose(reader, server, token, grace="0s")
        reader.run(restore, server)
        reader.run(start, server)
        assert ('engine="ticketingd"' in server.get("/metrics")) == (move == THERE)
        acquire(server, key, code=75)
        assert token_of(acquire(server, f"after-{key}")) > token


@follows("admin.md#access")
def test_the_admin_port_of_each_server_admits_its_clients(server: Machine, reader: Reader) -> None:
    def administer() -> None:
        reader.admin(server, "status")
        for variable in (f"SECRET_FILE={ADMIN_SECRET}", f"SECRET=$(cat {ADMIN_SECRET})"):
            reader.run(f"TICKETING_ADMIN_{variable} ticketing-admin status", server)

    def post(*headers: str, content_type: str = "application/proto", method: str = "Status") -> int:
        bearer = f"authorization: Bearer $(cat {ADMIN_SECRET})"
        lines = (bearer, f"Content-Type: {content_type}", *headers)
        options = " ".join(f'--header "{line}"' for line in lines)
        url = f"http://127.0.0.1:5229/ticketing.admin.v1.Admin/{method}"
        command = f"curl --silent -o /dev/null -w '%{{http_code}}' -X POST {options} {url}"
        return int(server.run(reader.saw(command)))

    (server.home / "call.py").write_text(GRPC_CALL)
    administer()
    server.run("python call.py")
    reader.understands("authorization: Bearer SECRET")

    reader.run(*reader.blocks(THERE), server)
    administer()
    server.run("python call.py", code=1)
    eventually(lambda: "admin_denied" in server.log, "the server logs the gRPC call")
    reader.saw(server.log)
    assert reader.get(server, "/readyz") == "ready\n"
    assert post("Host: localhost", "Content-Length: 0") == 200
    assert post(content_type="application/connect+proto", method="TakeSnapshot") == 200
    assert post("Origin: http://localhost") >= 400
    assert post("Host: other.example") >= 400
    assert post(content_type="text/plain") >= 400
