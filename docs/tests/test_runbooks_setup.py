"""Follows the pages that set up one server and a cluster, and meets the slips of the first day."""

import re

import pytest
from hosts import REFERENCE, TICKETINGD, Host, Site, eventually
from recovery_steps import RESTORE, choose
from runbooks import Reader, follows, on_both_servers

pytestmark = pytest.mark.slow
START, CHECK = "cluster.md#start-the-nodes", "cluster.md#check-the-cluster"
SETTINGS = "/etc/ticketing/environment"
UNTRUSTED = "troubleshooting.md#the-authority-is-not-trusted"
OTHER_NAME = "troubleshooting.md#the-certificate-is-for-another-name"
OTHER_SECRET = "troubleshooting.md#the-cluster-secrets-differ"


def paste(site: Site, reader: Reader, block: str, host: Host) -> str:
    """Paste a block, with the site's server in place of ticketingd."""
    pasted = re.sub(f"{TICKETINGD}(?! environment)", site.program, reader.use(block))
    return host.run(pasted)


def edit(host: Host, **settings: object) -> None:
    for name, value in settings.items():
        host.run(f"sed -i '/^TICKETING_{name.upper()}=/s/=.*/={value}/' {SETTINGS}")


def new_client(site: Site, source: Host) -> Host:
    """Return a host that has only the two files that a client needs."""
    client = site.connect()
    for name in ("secrets/secret", "secrets/ca.pem"):
        source.copy(name, client)
    source.run("test -s certs/ca.key")
    return client


@on_both_servers
@follows(
    "server.md",
    "server.md#start-the-server",
    "server.md#check-the-server",
    "server.md#memory",
    "server.md#at-a-limit",
    "server.md#disk-space",
    "server.md#if-the-disk-is-smaller",
)
def test_one_server_is_set_up_and_backed_up(site: Site, reader: Reader) -> None:
    server = site.connect()
    make, start = reader.blocks("server.md#start-the-server")
    paste(site, reader, make, server)
    server.run(f"sed -i '/^# Cluster/,$d' {SETTINGS}")
    # A shorter pause stands in for the default lease.
    edit(server, restart_grace="2s")
    paste(site, reader, start, server)
    assert server.runs_ticketingd() == (site.program == TICKETINGD)
    client = new_client(site, server)
    printed = reader.run(*reader.blocks("server.md#check-the-server"), client)
    assert re.search(r"I hold orders/42 with token \d+", printed)
    assert "took and released" in printed
    reader.run(*reader.blocks("backup.md#take-a-backup"), server)
    assert server.status()["tickets"] == 0

    limits = paste(site, reader, *reader.blocks("server.md#memory"), server)
    assert re.search(r"(?m)^max-held-keys +\d+ +max-memory", limits)
    server.set(max_held_keys="1")
    server.run("systemctl restart ticketing")
    client.profile = reader.blocks("server.md#check-the-server")[0].partition("ticketing run")[0]
    client.run("ticketing acquire first")
    client.run("ticketing acquire --no-wait second", code=69)
    assert re.search(r'result="overloaded"\S* [1-9]', server.page("/metrics"))
    assert re.search(r"(?m)^ticketing_wal_room_bytes [1-9]", server.page("/metrics"))


@on_both_servers
@follows(
    "cluster.md",
    "cluster.md#make-the-secrets",
    START,
    CHECK,
    "tls.md",
    "cluster.md#only-the-leader-serves-clients",
    "cluster.md#distance-between-nodes",
)
def test_a_cluster_is_set_up_checked_backed_up_and_restored(site: Site, reader: Reader) -> None:
    a, b, c = hosts = [site.connect() for _ in range(3)]
    paste(site, reader, *reader.blocks("cluster.md#make-the-secrets"), a)
    a.copy("secrets", b, c)
    (start,) = reader.blocks(START)
    for slot, host in enumerate(hosts):
        edit(host, slot=slot, restart_grace="2s")
        paste(site, reader, start, host)
        assert host.runs_ticketingd() == (site.program == TICKETINGD)
    reader.run("sysctl net.ipv4.tcp_congestion_control", a)
    client = new_client(site, a)
    (check,) = reader.blocks(CHECK)

    def first_token() -> int:
        for host in hosts:
            host.wait_until_ready()
        printed = reader.run(check, client)
        assert (printed.count(" leader "), printed.count(" follower ")) == (1, 2)
        return int(re.findall(r"I hold orders/42 with token (\d+)", printed)[0])

    token = first_token()
    reader.run(*reader.blocks("backup.md#take-a-backup"), a)
    choose(reader, a, token, grace="2s")
    stop, restore, start = reader.blocks(RESTORE)
    reader.run(stop, *hosts)
    reader.run(restore, a)
    reader.run(start, *hosts)
    assert first_token() > token


@follows("troubleshooting.md#a-new-setup-doesnt-work", UNTRUSTED, OTHER_NAME)
def test_the_slips_with_a_certificate_are_named_and_mended(site: Site, reader: Reader) -> None:
    site.client_host.run("ticketingd certificates certs --renew --host 127.0.0.1 --host a.example")
    server = site.single()
    server.variables["TICKETING_SECRET_FILE"] = "secrets/secret"
    server.variables["TICKETING_URL"] = "ticketings://127.0.0.1:5225"
    assert "unable to get local issuer certificate" in server.run("ticketing check", code=69)
    (trust,) = reader.blocks(UNTRUSTED)
    reader.run(trust, server)

    server.variables["TICKETING_URL"] = "ticketings://localhost:5225"
    assert "Hostname mismatch" in reader.run(trust, server, code=69)
    names = reader.run(*reader.blocks(OTHER_NAME), server)
    assert "127.0.0.1" in names
    assert "localhost" not in names
    renew, present = reader.blocks("tls.md#renewing-the-certificate")
    site.client_host.run(f"{renew.strip()} --host localhost")
    site.client_host.copy("certs", server)
    reader.run(present, server)
    eventually(lambda: server.attempt(trust).returncode == 0, "the name is accepted", every_s=1)


@follows(OTHER_SECRET)
def test_different_cluster_secrets_are_named_and_mended(site: Site, reader: Reader) -> None:
    # The middle node both dials and is dialled, and each other node sees only one of the two.
    _, b, _ = hosts = [site.add(slot) for slot in range(3)]
    b.run("ticketingd secret > /etc/ticketing/cluster-secret")
    for host in hosts:
        host.run("systemctl start ticketing")
    for host in hosts:
        eventually(
            lambda host=host: "different cluster secrets" in host.page("/readyz"),
            "it is named",
        )
        assert "unreachable" not in host.get("/readyz")
        eventually(lambda host=host: "peer_refused" in host.log, "it is logged")
    compare, load = reader.blocks(OTHER_SECRET)
    assert len({reader.run(compare, host) for host in hosts}) == 2

    # A node that is merely down must not be blamed on the secret.
    b.run("systemctl stop ticketing")
    eventually(lambda: "slot 1 is unreachable" in hosts[0].get("/readyz"), "it is forgotten")
    b.run("systemctl start ticketing")
    reader.run(load, b)
    for host in hosts:
        host.wait_until_ready()


@on_both_servers
@follows("ports.md", "ports.md#signals-and-the-ready-file", "ports.md#exit-codes")
def test_a_node_has_the_ports_and_exit_codes_of_the_page(site: Site, reader: Reader) -> None:
    node = site.add(0)
    node.set(admin_listen="127.0.0.1:5229")
    if site.program == REFERENCE:
        node.set(listen_v3="127.0.0.1:5226")
    node.run("systemctl start ticketing")
    ready = dict(line.split("=", 1) for line in node.run("cat /var/lib/service/ready").splitlines())
    ports = {"listen": 5225, "peer": 5227, "http-listen": 5228, "admin-listen": 5229}
    assert {name: int(ready[name].rpartition(":")[2]) for name in ports} == ports
    assert {"url", "slot", "mode", "pid"} <= set(ready)
    assert ("listen-v3" in ready) == (site.program == REFERENCE)
    node.run(f"{site.program} --data-dir off", code=3)
    node.run(f"{site.program} --listen nonsense", code=2)
    node.admin("nonsense", code=2)
    node.run("systemctl stop ticketing")
    assert node.exit_code() == 0
    assert "RestartPreventExitStatus=2 4" in node.run("cat /var/lib/service/unit")
