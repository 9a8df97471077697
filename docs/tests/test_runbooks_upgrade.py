"""Follows the page on upgrades, from the last release and from the oldest stored data."""

import json
import re

import pytest
from hosts import ADMIN_SOCKET, Host, Site, eventually
from recovery_steps import RESTORE, choose
from runbooks import RESTART, Reader, follows

from tools.builds import released
from tools.builds.released import LAST
from tools.release.fixtures import FIXTURES, WITHOUT_SHARING

pytestmark = pytest.mark.slow
BEFORE_1_0 = "upgrade.md#from-a-version-before-100"
OLDEST = FIXTURES / WITHOUT_SHARING
"""The only fixtures with table version 1."""


def configure_package(host: Host) -> str:
    """Run the script that ends an installation, and return what it says."""
    return host.run(
        "sed 's|/usr/bin/ticketingd|ticketingd|' deploy/package/postinst | sh -s configure"
    )


def change_release(reader: Reader, host: Host, commit: str = "") -> None:
    host.install(commit)
    reader.run(*reader.blocks(RESTART), host)


def test_the_installation_says_what_the_settings_of_1_0_0_lack(site: Site) -> None:
    host = site.add(0)
    assert configure_package(host) == ""
    shipped = released.export(released.V1_0_0) / "deploy/package/environment"
    host.run(f"sed '/^# Cluster/,$d' '{shipped}' > /etc/ticketing/environment")
    host.set(restart_grace="0")
    site.start([host])
    site.take("held")

    def run_timer(code: int) -> str:
        script = "ticketingd environment run /etc/ticketing/environment deploy/package/backup"
        return host.run(f"BACKUP_DIR=$PWD/backups {script}", code)

    for said in (configure_package(host), run_timer(code=2), host.admin("status", code=3)):
        assert ADMIN_SOCKET in said
        assert "TICKETING_ADMIN_LISTEN" in said
    host.set(admin_listen=f"127.0.0.1:5229, {ADMIN_SOCKET}")
    assert configure_package(host) == ""
    assert "has not been restarted" in run_timer(code=3)
    host.run("systemctl restart ticketing")
    host.wait_until_ready()
    assert run_timer(code=0) == ""
    assert site.is_refused("held")

    host.run("sed -i '/^TICKETING_TLS_/d' /etc/ticketing/environment")
    said = configure_package(host)
    assert "TICKETING_ALLOW_PLAINTEXT" in said.partition("keep the server from starting")[2]
    host.run("sed -i 's/^TICKETING_DATA_DIR/#&/' /etc/ticketing/environment")
    assert "TICKETING_DATA_DIR=off" in configure_package(host)


def test_the_installation_names_the_directory_that_was_the_default(site: Site) -> None:
    host = site.add(0)
    settings, drop_in = "/etc/ticketing/environment", "/etc/systemd/system/ticketing.service.d"
    host.run(f"sed '/^# Cluster/,$d' deploy/package/environment > {settings}")
    host.set(restart_grace="0", data_dir="/var/lib/ticketing/data")
    site.start([host])
    site.take("held")
    assert configure_package(host) == ""

    host.run(f"sed -i 's/^TICKETING_DATA_DIR/#&/' {settings}")
    assert "now names" not in configure_package(host)
    host.run(f"sed -i /TICKETING_DATA_DIR/d {settings}; mkdir -p {drop_in}")
    host.run(f"echo Environment=TICKETING_DATA_DIR=/srv/locks > {drop_in}/data.conf")
    assert "Unless a drop-in corrects it" in configure_package(host)
    host.run(f"rm -r {drop_in}; ! grep TICKETING_DATA_DIR {settings}")

    assert configure_package(host).endswith("has been using: /var/lib/ticketing/data\n")
    assert configure_package(host) == ""
    host.run("systemctl restart ticketing")
    host.wait_until_ready()
    assert site.is_refused("held")


@follows("upgrade.md", RESTART, "upgrade.md#going-back")
def test_the_last_release_is_upgraded_and_comes_back_node_by_node(
    site: Site, reader: Reader
) -> None:
    hosts = site.cluster(LAST)
    for host in hosts:
        host.expose_ticketingd()
    site.start_job()
    for commit in ("", LAST):
        for host in hosts:
            change_release(reader, host, commit)
        assert [host.runs_ticketingd() for host in hosts] == [not commit] * len(hosts)
        site.expect_job()
        site.take(options="--limit 2")

    # The old server runs on if the new one refuses its settings, or if another node is down.
    a, b, c = hosts
    (restart,) = reader.blocks(RESTART)
    a.install()
    a.set(loop="asyncio")
    assert "TICKETING_LOOP" in reader.run(restart, a, code=2)
    c.crash()
    b.install()
    reader.run(restart, b, code=7)
    for host in (a, b):
        assert host.is_running
        assert not host.runs_ticketingd()


def test_the_last_release_restores_the_backup_from_before_the_upgrade(
    site: Site, reader: Reader
) -> None:
    a, b, c = hosts = site.cluster(LAST)
    token = site.take("held")
    eventually(lambda: a.status()["tickets"], "slot 0 has the ticket")
    reader.run(*reader.blocks("backup.md#take-a-backup"), a)
    for host in hosts:
        host.expose_ticketingd()
        change_release(reader, host)

    set_aside, restore, start = reader.blocks(RESTORE)
    reader.run(set_aside, *hosts)
    for host in hosts:
        host.install(LAST)
    choose(reader, a, token, grace="1s")
    reader.run(restore, a)
    reader.run(start, b, c)
    assert site.take() > token
    assert site.is_refused("held")


@follows(BEFORE_1_0, "upgrade.md#the-table-version")
def test_the_oldest_data_opens_and_its_table_version_rises(site: Site, reader: Reader) -> None:
    stop, start = re.findall(r"`(systemctl [^`]*)`", reader.sections[BEFORE_1_0])
    a, b, c = hosts = [site.add(slot) for slot in range(3)]
    for slot, host in enumerate(hosts):
        host.run(f"""
            {stop}
            install -d -m 700 /var/lib/ticketing
            tar -xzf {OLDEST}/cluster.tar.gz -C /var/lib/ticketing --strip-components 2 ./{slot}
            chown -R ticketing: /var/lib/ticketing
        """)
    site.use(hosts)
    stored = json.loads((OLDEST / "expected.json").read_text())["cluster"]

    # The version can't rise while a node is missing.
    for host in (a, b):
        host.run(start)
    assert site.take() > stored["last_token"]
    assert site.leader().status()["table_version"] == 1
    refusal = site.client_host.run("ticketing acquire --limit 2 semaphore", code=64)
    assert "upgrade_pending" in refusal

    c.run(start)
    eventually(lambda: all(it.status()["table_version"] == 2 for it in hosts), "the version rises")
    assert re.search(r"table version +2\n", a.admin("status"))
    site.take(options="--limit 2")
    listed = json.loads(site.leader().admin("--json tickets"))["tickets"]
    assert {it["token"] for it in listed} > {it["token"] for it in stored["tickets"]}
    assert site.is_refused("orders/42")
