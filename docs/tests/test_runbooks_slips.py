"""Follows the pages for emergencies with another data directory, or with one mistake."""

from __future__ import annotations

import pytest
from hosts import Site, eventually
from recovery_steps import RECOVER, RESTORE, choose, dry_run, files_of
from runbooks import Reader

pytestmark = pytest.mark.slow


def test_a_backup_is_restored_into_the_directory_of_the_service(site: Site, reader: Reader) -> None:
    server = site.single()
    token = site.take("held")
    reader.run(*reader.blocks("backup.md#take-a-backup"), server)
    server.set(data_dir="/var/lib/new disk")
    server.run("install -d -m 700 -o ticketing -g ticketing '/var/lib/new disk'")
    choose(reader, server, token, grace="0s")
    for block in reader.blocks(RESTORE):
        reader.run(block, server)
    assert site.is_refused("held")


def test_a_working_node_is_not_replaced_by_mistake(site: Site, reader: Reader) -> None:
    a, b, c = site.cluster()
    a.run("systemctl stop ticketing")
    site.take("held")
    b.wait_until_ready()
    assert "in use" in reader.run(*reader.blocks("nodes.md#replacing-a-node"), c, code=4)
    assert site.is_refused("held")


def test_the_only_survivor_is_not_emptied_by_mistake(site: Site, reader: Reader) -> None:
    a, b, c = site.cluster()
    site.take("held")
    eventually(lambda: c.status()["tickets"], "the survivor has the ticket")
    disable, _, _, join = reader.blocks(RECOVER)
    reader.run(disable, a, b)
    reader.run(join, dry_run(reader, [c]), code=7)
    assert "set-aside" not in files_of(c)


def test_no_node_starts_empty_if_the_restore_is_left_out(site: Site, reader: Reader) -> None:
    hosts = site.cluster()
    stop, _, start = reader.blocks(RESTORE)
    reader.run(stop, *hosts)
    reader.run(start, *hosts, code=7)
    assert not any(host.is_running for host in hosts)
