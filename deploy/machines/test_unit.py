"""Tests what only real systemd shows: its sandbox, its journal, reloads and its settings file."""

import re
from itertools import islice
from pathlib import Path

import pytest
from manual import MAIN_PID, SETTINGS, Client, blocks, edit, install_package, prepare_server

from deploy.tests.settings_file import PACKAGE, slips
from tools.machines.machine import Machine, eventually
from tools.machines.network import ClientHost

CHECK = "server.md#check-the-server"


@pytest.fixture
def start(machine: Machine) -> str:
    """The commands that start a server for which everything else is done."""
    install_package(machine)
    return prepare_server(machine)


def journal(machine: Machine, options: str = "") -> str:
    return machine.run(f"journalctl --sync; journalctl --quiet -o cat -u ticketing {options}")


def test_a_data_directory_elsewhere_names_its_cause_and_works_with_the_manual(
    machine: Machine, client_host: ClientHost, start: str
) -> None:
    machine.run("install -d -m 700 -o ticketing -g ticketing /srv/locks")
    edit(machine, data_dir="/srv/locks")
    # Unlike start, enable --now succeeds in some versions of systemd even if the service fails.
    machine.attempt(start)
    eventually(lambda: "/srv/locks" in journal(machine), "the refusal is logged")
    said = journal(machine)
    assert "ReadWritePaths" in said
    assert "owner" not in said
    machine.run(*blocks("nodes.md#use-another-data-directory"))
    machine.run(f"{start}test -s /srv/locks/identity")
    Client.of(client_host, CHECK).take("held")


def test_the_journal_knows_warnings_and_errors(machine: Machine, start: str) -> None:
    machine.run(start)
    eventually(lambda: "new_data_dir" in journal(machine), "the warning about safety is logged")
    warnings = journal(machine, "-p warning")
    assert re.search(r"(?m)^\d{4}-\S+Z warning new_data_dir", warnings)
    assert "ticketings://" in journal(machine)
    assert "ticketings://" not in warnings
    assert "new_data_dir" not in journal(machine, "-p err")
    edit(machine, restart_grace="soon")
    machine.run("systemctl restart ticketing", code=1)
    eventually(lambda: "soon" in journal(machine), "the refusal is logged")
    assert re.search(r"(?m)^ticketingd: TICKETING_RESTART_GRACE", journal(machine, "-p err"))
    assert not re.search(r"<\d>", journal(machine))


def test_a_reload_fails_if_the_new_key_is_refused(
    machine: Machine, client_host: ClientHost, start: str
) -> None:
    # A minimal Debian has no procps.
    machine.run(f"{start}rm /bin/kill")
    pid = machine.run(MAIN_PID)
    renew, present = blocks("tls.md#renewing-the-certificate")
    machine.run(f"{renew}install -m 640 -g ticketing certs/server.key /etc/ticketing")
    machine.run("systemctl reload ticketing", code=1)
    eventually(lambda: "reload_failed" in journal(machine, "-p err"), "the refusal is logged")
    Client.of(client_host, CHECK).take("held")
    machine.run(present)
    eventually(lambda: "reloaded what=tls" in journal(machine), "the new files are loaded")
    assert machine.run(MAIN_PID) == pid


def test_a_line_that_systemd_would_drop_keeps_the_server_from_starting(
    machine: Machine, client_host: ClientHost, start: str
) -> None:
    machine.run(start)
    client = Client.of(client_host, CHECK)
    client.take("held")
    line = "TICKETING_DATA_DIR=/var/lib/ticketing"
    others = machine.run(f"grep -v ^{line} {SETTINGS}") + "\n"

    def restart_with(text: str, code: int) -> None:
        save = f"systemctl stop ticketing; cat > {SETTINGS}; systemctl start ticketing"
        machine.run(save, code, text.encode())

    machine.run(f"chmod 600 {SETTINGS}")
    for slip in (f"\ufeff{line}", line.replace("=", ": "), line.replace("_DIR", "-DIR")):
        restart_with(f"{slip}\n{others}", code=1)
        machine.run("systemctl is-failed ticketing")
    assert "byte order mark" in journal(machine, "-p err")
    assert "line 1: TICKETING_DATA_DIR is not set" in install_package(machine)
    drop_in = "/etc/systemd/system/ticketing.service.d"
    machine.run(
        f"mkdir {drop_in}; cat > {drop_in}/data.conf; systemctl daemon-reload\n{start}"
        f"rm -r {drop_in}; systemctl daemon-reload",
        given=f"[Service]\nEnvironment={line}\n".encode(),
    )
    client.expect_held("held")
    assert "line 1: TICKETING_DATA_DIR" in journal(machine, "-p warning..warning")
    restart_with(f"#{line}\n{others}", code=1)
    eventually(lambda: "line is a comment" in journal(machine, "-p err"), "the refusal is logged")
    restart_with(others, code=1)
    restart_with(f"TICKETING_DATA_DIR=off\n{others}", code=0)
    quoted = line.replace("=", '="') + '"'
    restart_with(f"\ufeff# A comment\n{quoted}\n{others}".replace("\n", "\r\n"), code=0)
    client.expect_held("held")


def test_ticketingd_reads_a_file_with_a_slip_as_systemd_does(
    machine: Machine, tmp_path: Path
) -> None:
    install_package(machine)
    for number, slip in enumerate(islice(slips((PACKAGE / "environment").read_text(), 1), 100)):
        (tmp_path / str(number)).write_bytes(slip.text.encode())
    machine.put({"slips": tmp_path})
    compared = machine.run("""
        by_systemd() { systemd-run --quiet --pipe --property "EnvironmentFile=$1" env -0; }
        own=$(by_systemd /dev/null | cut -z -d = -f 1 | tr '\\0' '|')
        for file in ~/slips/*; do
            diff -a <(by_systemd $file | grep -zvE "^($own)=" | sort -z) \\
                <(env -i ticketingd environment run $file /usr/bin/env -0 | sort -z)
            echo same
        done
    """)
    assert compared.split() == ["same"] * 100
