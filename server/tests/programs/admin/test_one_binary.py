"""Tests what only `ticketingd admin` has to say or do."""

import shlex
import subprocess
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_server.admin.cli.errors import NO_ANSWER, USAGE
from ticketing_server.cluster import snapshot_file
from ticketing_server.testing import make_certificates

from tests.programs.admin_tool import Tool, at
from tests.programs.flood import hold_long_keys
from tests.programs.marks import only_ticketingd
from tests.programs.servers import ADMIN, PYTHON, Server, run
from tests.programs.system_faults import HANG, SystemFaults

pytestmark = only_ticketingd("They test its admin command.")


@pytest.mark.parametrize(
    ("guess", "meant"),
    [("status", "status"), ("backup file", "snapshot"), ("--data-dir d recover", "recover")],
)
def test_a_guessed_command_is_pointed_to_the_real_one(
    program: list[str], guess: str, meant: str
) -> None:
    done = run(program, *guess.split())
    assert done.returncode == USAGE
    hint = shlex.split(done.stderr.partition("try: ")[2])
    assert subprocess.check_output(hint, text=True).startswith(f"usage: ticketingd admin {meant} ")


@pytest.mark.slow
@pytest.mark.parametrize("is_tls", [False, True])
def test_a_python_server_needs_the_other_tool(tool: Tool, is_tls: bool, tmp_path: Path) -> None:
    made = make_certificates(tmp_path)
    tls = {"admin_tls_cert": str(made.server_cert), "admin_tls_key": str(made.server_key)}
    with Server(PYTHON, **ADMIN, **(tls if is_tls else {})) as server:
        words = ("drain", *at(server), *(["--tls-ca", str(made.ca)] if is_tls else []))
        assert "use ticketing-admin" in tool.refusal(NO_ANSWER, *words)
        assert server.alive


def test_the_system_and_a_pinned_certificate_can_be_trusted(
    program: list[str], tool: Tool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = make_certificates(tmp_path)
    tls = {"admin_tls_cert": str(made.server_cert), "admin_tls_key": str(made.server_key)}
    with Server(program, **ADMIN, **tls) as server:
        tool.output("status", *at(server), "--tls-ca", str(made.server_cert))
        tool.refusal(NO_ANSWER, "status", *at(server), "--tls-ca", str(made.client_cert))
        pinned = ("--tls-ca", str(made.server_cert), "--tls-name", "other")
        assert "not valid for 'other'" in tool.refusal(NO_ANSWER, "status", *at(server), *pinned)
        monkeypatch.setenv("SSL_CERT_FILE", str(made.ca))
        tool.output("status", *at(server), "--tls")


@pytest.mark.slow
def test_a_large_backup_and_a_long_list_come_through_a_unix_socket(
    program: list[str], tool: Tool, tmp_path: Path
) -> None:
    settings = {"admin_listen": f"unix:{tmp_path}/admin", "data_dir": str(tmp_path / "data")}
    with Server(program, **settings) as server, ticketing.sync.connect(server.url) as client:
        held = hold_long_keys(client, 1_500_000)  # Clients don't renew unreferenced tickets.
        tokens = [str(ticket.token) for ticket in held]
        assert [
            it["token"] for it in tool.from_json("tickets", "--all", *at(server))["tickets"]
        ] == tokens
        tool.output("snapshot", str(tmp_path / "backup"), *at(server))
    assert snapshot_file.read((tmp_path / "backup").read_bytes())[1].table.tickets == len(tokens)


@pytest.mark.slow
@pytest.mark.needs_loopback_range
def test_each_address_of_a_name_is_tried_and_a_look_up_has_a_timeout(
    program: list[str], tmp_path: Path
) -> None:
    with Server(program, **ADMIN) as server:
        faults = SystemFaults(tmp_path / "faults", server)
        words = ("admin", "status", f"--address=a.example:{server.address_of('admin-listen')[1]}")
        preload = {name: server._env[name] for name in ("LD_PRELOAD", "FAULTS_FOLDER")}
        faults.resolve("a.example", "127.0.0.9", "127.0.0.1")
        assert run(program, *words, **preload).returncode == 0
        faults.resolve("a.example")
        assert run(program, *words, **preload).stderr.endswith("; check --address\n")
        faults.resolve("a.example", HANG)
        assert "DNS may be slow" in run(program, *words, "--timeout=100ms", **preload).stderr
