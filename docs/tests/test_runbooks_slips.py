"""Follows the pages for emergencies with another data directory, or with one mistake."""

import pytest
from hosts import Site, eventually
from recovery_steps import HOUR_OF_TOKENS, JOIN, RECOVER, RESTORE, choose, dry_run, files_of
from runbooks import Reader, on_both_servers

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
    disable, _, _ = reader.blocks(RECOVER)
    (join,) = reader.blocks(JOIN)
    reader.run(disable, a, b)
    reader.run(join, dry_run(reader, [c]), code=7)
    assert "set-aside" not in files_of(c)


def test_no_node_starts_empty_if_the_restore_is_left_out(site: Site, reader: Reader) -> None:
    hosts = site.cluster()
    stop, _, start = reader.blocks(RESTORE)
    reader.run(stop, *hosts)
    reader.run(start, *hosts, code=7)
    assert not any(host.is_running for host in hosts)


@on_both_servers
def test_a_restored_node_is_kept_if_the_old_nodes_were_left_running(
    site: Site, reader: Reader
) -> None:
    """If it joined their cluster instead, the tokens would stay below those of the fences."""
    a, b, c = site.cluster()
    highest = site.take("held") + HOUR_OF_TOKENS
    reader.run(*reader.blocks("backup.md#take-a-backup"), leader := site.leader())
    if leader is not a:
        leader.copy("backup.snap", a)
    stop, restore, start = reader.blocks(RESTORE)
    choose(reader, a, highest, grace="0s")
    reader.run(stop, a)
    # The node may exit before or after systemd has seen it start.
    assert "restored:" in reader.run(f"{restore.rstrip()} || :", a)
    assert a.exit_code() == 4
    assert "discards this node's tickets, and any --tokens-above" in a.log
    assert "run the admin command `recover` on this node" in a.log
    site.take("unknown-to-the-backup", "--lease 30s")

    disable, _, recover = reader.blocks(RECOVER)
    reader.run(disable, b, c)
    choose(reader, a, highest, grace="30s")
    reader.run(recover, a)
    assert site.is_paused("unknown-to-the-backup")
    reader.run(stop, b, c)
    reader.run(start, b, c)
    assert site.take("unknown-to-the-backup") > highest
    assert site.is_refused("held")
