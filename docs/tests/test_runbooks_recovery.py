"""Follows the pages on backups, recovery and growth, while clients hold keys."""

import re

import pytest
from hosts import NAMES, REFERENCE, Setup, Site, eventually
from recovery_steps import (
    CHOOSE,
    HOUR_OF_TOKENS,
    JOIN,
    RECOVER,
    RESTORE,
    choose,
    dry_run,
    files_of,
    pause_s,
)
from runbooks import (
    EMERGENCY,
    FIND_DATA_DIR,
    Reader,
    follows,
    on,
)

pytestmark = pytest.mark.slow
NO_BACKUP = "disasters.md#if-you-have-no-backup"
UNDO = "disasters.md#undo-a-stop"
SET_BACK = "disasters.md#if-a-single-server-was-set-back"


@on(EMERGENCY)
@follows("backup.md", "disasters.md", FIND_DATA_DIR, CHOOSE, RESTORE)
def test_a_restore_waits_for_forgotten_tickets_and_raises_tokens(
    site: Site, reader: Reader
) -> None:
    a, b, c = site.cluster()
    site.take("in-the-backup")
    (snapshot,) = reader.blocks("backup.md#take-a-backup")
    reader.run(snapshot, site.leader())
    if (leader := site.leader()) is not a:
        leader.copy("backup.snap", a)
    # This is what a database holds after a node has led with a clock that is an hour fast.
    highest = site.take("forgotten", "--lease 30s") + HOUR_OF_TOKENS

    stop, restore, start = reader.blocks(RESTORE)
    choose(reader, a, highest)
    reader.run(stop, a, b, c)
    assert "30s" in reader.run(restore, a)
    assert site.is_paused("forgotten")
    status = a.admin("status")
    assert "grants paused" in status
    assert "fingerprint" in status
    reader.run(start, b, c)
    assert site.take("forgotten") > highest
    a.crash()
    site.leader()
    assert site.is_refused("in-the-backup")

    printed = a.run("ticketingd admin restore --snapshot backup.snap --data-dir default")
    assert re.search(r"nothing for (1d|24h)", printed)
    zero = "ticketingd admin restore --snapshot backup.snap --data-dir zero --restart-grace 0s"
    assert "as soon as" in a.run(zero)


@on(EMERGENCY)
@follows(CHOOSE)
def test_a_second_restore_of_one_backup_repeats_no_token(site: Site, reader: Reader) -> None:
    server = site.single()
    highest = site.take()
    server.admin("snapshot backup.snap")
    stop, restore, _ = reader.blocks(RESTORE)
    # The reader has kept the shell of the first restore, with its variables.
    choose(reader, server, highest, grace="0s")
    for _ in range(2):
        reader.run(stop, server)
        reader.run(restore, server)
        earlier, highest = highest, site.take()
        assert highest > earlier


@on(EMERGENCY)
@follows(NO_BACKUP)
def test_tokens_rise_without_a_backup(site: Site, reader: Reader) -> None:
    a, b, c = hosts = site.cluster()
    highest = site.take("forgotten") + HOUR_OF_TOKENS
    for host in hosts:
        host.crash()
        host.set(restart_grace="30s")
    a.run("find /var/lib/ticketing -type f -delete")

    set_aside, start_empty, snapshot, stop = reader.blocks(NO_BACKUP)
    reader.run(set_aside, *hosts)
    reader.run(start_empty, *hosts)
    reader.run(snapshot, a)
    reader.run(stop, *hosts)
    _, restore, start = reader.blocks(RESTORE)
    choose(reader, a, highest, grace="0s")
    assert "restored: 0 tickets" in reader.run(restore, a)
    reader.run(start, b, c)
    assert site.take("forgotten") > highest


@on(EMERGENCY, Setup(REFERENCE, has_mount=True))
@follows(RECOVER, JOIN, "disasters.md#shorten-a-pause")
def test_a_survivor_is_recovered_and_its_pause_is_shortened(site: Site, reader: Reader) -> None:
    a, b, c = hosts = site.cluster()
    highest = site.take("held") + HOUR_OF_TOKENS
    eventually(lambda: c.status()["tickets"], "the survivor has the ticket")
    disable, _, recover = reader.blocks(RECOVER)
    (join,) = reader.blocks(JOIN)
    for lost in (a, b):
        lost.crash()
        reader.run(disable, lost)
    choose(reader, c, highest, grace="1d")
    reader.run(recover, dry_run(reader, [c]))
    for lost in (a, b):
        lost.boot()
        assert not lost.is_running
    reader.run(join, a, b)
    assert pause_s(site) > 80_000
    assert site.is_paused("free")

    chosen = dry_run(reader, hosts)
    choose(reader, chosen, highest, grace="0s")
    reader.run(recover, chosen)
    join = join.replace(c.name, chosen.name)
    reader.run(join, *(each for each in hosts if each is not chosen))
    assert pause_s(site) == 0
    assert site.take("free") > highest
    assert site.is_refused("held")


@follows("backup.md#use-a-pipe")
def test_a_backup_goes_through_pipes(site: Site, reader: Reader) -> None:
    server = site.single()
    site.take("held")
    server.profile = "export TMPDIR=$PWD; umask 022"
    (block,) = reader.blocks("backup.md#use-a-pipe")
    assert "restored: 1 tickets" in reader.run(block, server)
    assert server.run("stat -c %a backup.snap.gz") == "600\n"
    server.run("systemctl stop ticketing")
    reader.run(block, server, code=3)


@follows("backup.md#if-the-node-is-not-up-to-date")
def test_a_node_without_a_leader_warns_and_after_a_restart_refuses(
    site: Site, reader: Reader
) -> None:
    hosts = site.cluster()
    site.take("held")
    survivor = site.leader()
    for host in hosts:
        if host is not survivor:
            host.crash()
    eventually(lambda: "\nticketing_raft_is_leader 0" in survivor.get("/metrics"), "it steps down")
    (block,) = reader.blocks("backup.md#take-a-backup")
    assert "warning" in reader.run(block, survivor)
    restore = "restore --snapshot backup.snap --data-dir trial --slot 0"
    assert "restored: 1 tickets" in survivor.admin(restore)

    survivor.run("rm backup.snap; systemctl restart ticketing")
    assert "caught up" in reader.run(block, survivor, code=6)
    assert not (survivor.home / "backup.snap").exists()


def test_the_pause_of_a_single_server_is_shortened(site: Site, reader: Reader) -> None:
    server = site.single()
    token = site.take("held")
    reader.run(*reader.blocks("backup.md#take-a-backup"), server)
    choose(reader, server, token, grace="1d")
    for block in reader.blocks(RESTORE):
        reader.run(block, server)
    assert pause_s(site) > 80_000
    choose(reader, server, token, grace="1m")
    reader.run(reader.blocks(RECOVER)[2], dry_run(reader, [server]))
    server.wait_until_ready()
    assert 0 < pause_s(site) <= 60
    assert server.status()["tickets"] == 1


@follows(SET_BACK)
def test_an_older_copy_of_a_single_server_grants_no_held_key(site: Site, reader: Reader) -> None:
    server = site.single()
    site.take("in-the-copy")
    server.run("systemctl stop ticketing; cp -a /var/lib/ticketing copy; systemctl start ticketing")
    server.wait_until_ready()
    highest = site.take("forgotten", "--lease 30s") + HOUR_OF_TOKENS
    server.crash()
    server.run("rm -r /var/lib/ticketing; cp -a copy /var/lib/ticketing")

    choose(reader, server, highest)
    assert "nothing for 30s" in reader.run(*reader.blocks(SET_BACK), server)
    assert site.is_paused("forgotten")
    assert site.take("forgotten") > highest
    assert site.is_refused("in-the-copy")


def test_an_old_majority_exits_once_its_successor_has_granted(site: Site, reader: Reader) -> None:
    a, b, c = site.cluster()
    choose(reader, c, site.take(), grace="1d")
    a.crash()
    b.crash()
    _, _, recover = reader.blocks(RECOVER)
    (join,) = reader.blocks(JOIN)
    reader.run(recover, dry_run(reader, [c]))
    # The reader shortens the pause first, which must not make the node forget whom it replaces.
    choose(reader, c, 1, grace="0s")
    reader.run(recover, dry_run(reader, [c]))
    site.take("granted-by-the-successor")
    for old in (a, b):
        before = files_of(old)
        old.boot()
        assert old.exit_code() == 4
        assert files_of(old) >= before | {"stopped-replaced"}
    assert c.is_running
    reader.run(join, a, b)
    assert site.is_refused("granted-by-the-successor")


@follows("disasters.md#if-the-old-nodes-return", UNDO)
def test_a_mistaken_recovery_is_undone(site: Site, reader: Reader) -> None:
    a, b, c = site.cluster()
    choose(reader, c, site.take("held"), grace="0s")
    a.crash()
    b.crash()
    _, _, recover = reader.blocks(RECOVER)
    (join,) = reader.blocks(JOIN)
    reader.run(recover, dry_run(reader, [c]))

    # Nothing is granted yet, so the recovered node gives way, and stays stopped without a peer.
    a.boot()
    assert c.exit_code() == 4
    a.crash()
    c.boot()
    eventually(lambda: "is stopped" in c.log, "the recovered node refuses to start")
    (undo,) = reader.blocks(UNDO)
    reader.run(undo, c)
    site.take(options="--lease 1s")

    for old in (a, b):
        old.boot()
        assert old.exit_code() == 4
    c.run("systemctl stop ticketing")
    for old in (a, b):
        old.boot()
        eventually(lambda old=old: "is stopped" in old.log, "the old node refuses to start")
    reader.run(undo, a, b)
    reader.run(join.replace(c.name, a.name), c)
    assert site.is_refused("held")
    site.take()
    site.restore_beside(c)


@on(EMERGENCY, Setup(REFERENCE, has_mount=True))
@follows("grow.md", "grow.md#from-one-durable-server-to-a-cluster")
def test_a_durable_server_grows_and_its_job_goes_on(site: Site, reader: Reader) -> None:
    a = site.single()
    b, c = site.add(1), site.add(2)
    site.use([a, b, c])
    assert "single server" in site.client_host.run("ticketing acquire --no-wait held", code=69)
    site.use([a])
    token = site.take("held")
    site.start_job()
    a.admin("snapshot backup.snap")
    grow, start = reader.blocks("grow.md#from-one-durable-server-to-a-cluster")
    reader.run(grow, a)
    a.run("ticketingd admin restore --snapshot backup.snap --data-dir copy")
    assert "slot 4" in a.run("ticketingd admin grow --data-dir copy --slot 4 --slots 5")
    a.run("systemctl start ticketing", code=1)
    assert "--cluster" in a.log.splitlines()[-1]
    # The hosts share /usr, so the package's copy of the file comes from the clone.
    a.run("cp deploy/package/environment /etc/ticketing/environment")
    reader.run(start, a)
    assert site.take() > token
    reader.run(start, b, c)
    c.page("/readyz")
    assert "fingerprint" in a.admin("status")
    site.expect_job()
    site.use([a, b, c])
    a.crash()
    assert site.is_refused("held")
    assert site.is_refused("job")


@on(EMERGENCY)
@follows("grow.md#from-three-nodes-to-five")
def test_three_nodes_become_five(site: Site, reader: Reader) -> None:
    old = site.cluster()
    token = site.take("held")
    eventually(lambda: old[0].status()["tickets"], "slot 0 has the ticket")
    reader.run(*reader.blocks("backup.md#take-a-backup"), old[0])
    names = [f"{name}.example" for name in NAMES]
    site.client_host.run(f"ticketing-server certificates certs --renew --host {','.join(names)}")
    site.client_host.copy("certs/server.pem", *old)
    site.client_host.copy("certs/server.key", *old)
    reader.run(reader.blocks("tls.md#renewing-the-certificate")[1], *old)
    hosts = [*old, site.add(3), site.add(4)]
    for host in hosts:
        host.set(cluster=",".join(f"{name}:5227/{name}:5225" for name in names))
    site.use(hosts)

    stop, restore, start = reader.blocks(RESTORE)
    reader.run(stop, *old)
    choose(reader, old[0], token, grace="1s")
    assert "Add `--slots 5`" in reader.sections["grow.md#from-three-nodes-to-five"]
    reader.run(restore.replace("admin restore", "admin restore --slots 5"), old[0])
    reader.run(start, *hosts)
    old[0].admin("status")
    old[0].crash()
    old[1].crash()
    assert site.take() > token
    assert site.is_refused("held")
    refused = old[0].run("ticketingd admin grow --data-dir /var/lib/ticketing", code=4)
    assert "already belongs to a cluster" in refused
