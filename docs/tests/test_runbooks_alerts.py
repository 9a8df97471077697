"""Breaks a real cluster, waits for the alert in a real Prometheus, and follows its entry."""

import shutil
import time
from pathlib import Path

import pytest
from alerting import ALERT_S, SPEED, Prometheus, rules
from hosts import REFERENCE, TICKETINGD, Host, Setup, Site, eventually
from runbooks import Reader, follows, on_both_servers

pytestmark = pytest.mark.slow
PAGE = "troubleshooting.md"
RELAY = Path(__file__).with_name("relay.py")
BUSY_S = 60 / SPEED
"""Four scrapes, which is one more than TicketingNothingCommitted needs."""
NEW_CLIENTS = "while :; do ticketing run --wait 5s new -- true || :; sleep 2; done > new.log 2>&1 &"


def drop(host: Host, match: str) -> None:
    chain = f"chain input {{ type filter hook input priority 0; {match} drop; }}"
    host.run(f"nft 'table inet fault {{ {chain}; }}'")


def logs(site: Site) -> str:
    return "".join(host.log for host in site.hosts)


def is_granted(site: Site) -> bool:
    return (
        site.client_host.attempt("timeout 15 ticketing run --wait 5s probe -- true").returncode == 0
    )


@follows("monitoring.md#alerts")
def test_no_alert_fires_on_a_healthy_cluster(site: Site, reader: Reader) -> None:
    hosts, client_host = site.cluster(), site.client_host
    site.start_job()
    prometheus = Prometheus(site, reader)
    assert prometheus.loaded() == set(rules())

    # The cluster is idle, apart from TCP probes.
    client_host.run("""while :; do
        for node in a b c; do (: < /dev/tcp/$node.example/5225) || :; done; sleep 1
    done > probes.log 2>&1 &""")
    prometheus.wait_for("count_over_time(ticketing_ready[1h]) >= 7")
    client_host.run("ticketing check")

    # It is busy, and new clients can reach it only through a load balancer.
    targets = " ".join(f"{host.address}:5225" for host in hosts)
    client_host.run(f"python {RELAY} 5225 no-delay {targets} > balancer.log 2>&1 &")
    outsider = site.add(3)
    outsider.variables |= client_host.variables | {"TICKETING_URL": "ticketings://a.example:5225"}
    (outsider.folder / "etc/hosts").write_text(f"{client_host.address} a.example\n")
    outsider.run(f"ticketing ping; {NEW_CLIENTS}")
    client_host.run(f"ticketing bench --callers 20 --duration {BUSY_S:.0f}s")

    # It fails over.
    leader = site.leader()
    leader.crash()
    site.take()
    leader.run("systemctl start ticketing")
    site.expect_job()
    time.sleep(ALERT_S / 2)  # New clients keep arriving, and a false alert has time to fire.
    client_host.run("ticketing check")
    prometheus.wait_for("ticketing_redirected_clients_total > 2")
    assert not prometheus.fired()
    assert "client_returns" not in logs(site)
    assert "client_relayed" not in logs(site)


@on_both_servers
def test_no_alert_fires_in_a_rolling_restart_or_a_change_of_leader(
    site: Site, reader: Reader
) -> None:
    hosts, client_host = site.cluster(), site.client_host
    site.start_job()
    # A lag of the whole log must exceed the threshold of TicketingFollowerBehind.
    while site.leader().status()["node"]["applied"] <= 10_000:
        client_host.run("ticketing bench --callers 1 --duration 5s")
    prometheus = Prometheus(site, reader)
    client_host.run(NEW_CLIENTS)

    first = site.leader()
    excused = set()
    for host in sorted(hosts, key=lambda host: host is not first):
        stopped_s = time.monotonic()
        host.run("systemctl stop ticketing")
        prometheus.wait_for(f'ticketing_raft_peer_up{{peer="{hosts.index(host)}"}} == 0')
        prometheus.wait_for_rules()
        host.run("systemctl start ticketing")
        host.wait_until_ready()
        prometheus.wait_for("sum(ticketing_raft_peer_up) == 6")
        # On a busy machine, a node may really be down for the alert's shortened minute.
        if time.monotonic() - stopped_s >= 60 / SPEED:
            excused.add("TicketingNodeDown")
    before = site.leader()
    before.admin("transfer")
    eventually(lambda: site.leader() is not before, "another node leads")
    site.expect_job()
    prometheus.wait_for_rules()
    # A busy test machine may keep these two pending.
    prometheus.wait_for('absent(ALERTS{alertname!~"TicketingDiskSlow|TicketingEventLoopSlow"})')
    assert prometheus.fired() <= excused


@on_both_servers
def test_a_leader_at_its_limit_on_connections_is_overloaded(site: Site, reader: Reader) -> None:
    site.cluster(max_connections="4")
    prometheus = Prometheus(site, reader)
    for key in range(8):
        site.client_host.run(f"ticketing run {key} -- sleep 1d > {key}.log 2>&1 &")
    site.client_host.run(NEW_CLIENTS)
    alert = prometheus.expect("TicketingOverloaded")
    assert alert["runbook_url"].endswith(f"{PAGE}#a-limit-is-reached")
    assert "limit_reached resource=connections limit=4" in site.leader().log
    prometheus.wait_for("ticketing_returning_clients > 0")
    prometheus.wait_for_rules()
    assert "TicketingLeaderUnreachable" not in prometheus.active()
    assert prometheus.fired() == {"TicketingOverloaded"}


@pytest.mark.parametrize(
    ("site", "blocked", "relay"),
    [
        (Setup(TICKETINGD), "every packet", "on"),
        (Setup(TICKETINGD), "new connections", "on"),
        (Setup(TICKETINGD), "new connections", "off"),
        (Setup(REFERENCE), "new connections", "on"),
    ],
    indirect=["site"],
    ids=str,
)
@follows(PAGE, f"{PAGE}#no-client-gets-a-lock", f"{PAGE}#clients-cant-reach-the-leader")
def test_a_transfer_gets_around_a_blocked_leader(
    site: Site, reader: Reader, blocked: str, relay: str
) -> None:
    hosts, client_host = site.cluster(relay=relay), site.client_host
    token = site.take("held")
    check, readyz = reader.blocks(PAGE)
    reader.run(check, client_host)
    prometheus = Prometheus(site, reader)
    leader = site.leader()
    if blocked == "every packet":
        # Only a client that retries is affected.
        client_host.run("ticketing run held -- touch got > waiter.log 2>&1 &")
        eventually(lambda: leader.status()["waiters"], "a client waits")
        drop(leader, "tcp dport 5225")
    else:
        # Only clients that give up are affected.
        site.start_job()
        drop(leader, "tcp dport 5225 tcp flags syn")
        # A client is slow to give up, and the rule needs two of them in its shortened range.
        for _ in range(3):
            client_host.run(NEW_CLIENTS)

    alert = prometheus.expect("TicketingLeaderUnreachable")
    assert "ticketingd admin transfer" in alert["summary"]
    assert alert["runbook_url"].endswith(f"{PAGE}#clients-cant-reach-the-leader")
    assert reader.run(readyz, *hosts).count("ready\n") == 3
    assert f"{leader.name}:5225" in reader.run(check, client_host, code=69)
    if relay == "on":
        eventually(lambda: is_granted(site), "a follower relays for a new client")
        gauges = "".join(host.get("/metrics") for host in hosts)
        assert "ticketing_relayed_connections" in gauges
        assert f"client_relayed peer={client_host.address}:" in logs(site)
        eventually(lambda: "client_returns" in logs(site), "a follower warns")
        warning = next(line for line in logs(site).splitlines() if "client_returns" in line)
        assert f"{leader.name}:5225" in warning
    else:
        assert not is_granted(site)

    (transfer,) = reader.blocks(f"{PAGE}#clients-cant-reach-the-leader")
    reader.run(transfer, leader)
    site.take()
    assert site.is_refused("held")
    client_host.run(f"ticketing release {token}:held")
    if blocked == "every packet":
        eventually((client_host.home / "got").exists, "the waiter gets the key")
    prometheus.expect_end("TicketingLeaderUnreachable")
    assert prometheus.fired("critical") == {"TicketingLeaderUnreachable"}


@follows(f"{PAGE}#a-cluster-has-vanished")
def test_a_cluster_that_is_no_longer_scraped_is_reported(site: Site, reader: Reader) -> None:
    hosts = site.cluster()
    other = site.single()
    site.use(hosts)
    prometheus = Prometheus(site, reader)
    prometheus.scrape([*hosts, other])
    prometheus.wait_for("count(count by (cluster_id) (ticketing_raft_cluster_info)) == 2")

    prometheus.scrape([other])
    alert = prometheus.expect("TicketingClusterMissing")
    assert hosts[0].status()["node"]["cluster_id"] in alert["summary"]
    assert alert["runbook_url"].endswith(f"{PAGE}#a-cluster-has-vanished")
    (query,) = reader.blocks(f"{PAGE}#a-cluster-has-vanished")
    prometheus.wait_for(f"count({reader.use(query)}) == 3")
    site.client_host.run("ticketing check")

    prometheus.scrape([*hosts, other])
    prometheus.expect_end("TicketingClusterMissing")
    assert prometheus.fired("critical") == {"TicketingClusterMissing"}


@follows(f"{PAGE}#the-nodes-are-too-far-apart")
def test_a_long_round_trip_warns_first_and_then_pages(site: Site, reader: Reader) -> None:
    hosts = [site.add(slot) for slot in range(3)]
    for host in hosts:
        host.set(peer_listen="127.0.0.1:5327")
        host.run(f"python {RELAY} 5227 ../../delay 127.0.0.1:5327 > relay.log 2>&1 &")
    site.start(hosts)
    site.start_job()
    prometheus = Prometheus(site, reader)

    (site.folder / "delay").write_text("0.17")
    prometheus.expect("TicketingRoundTripLong")
    assert "peer_slow" in logs(site)
    site.take()
    assert not prometheus.fired("critical")

    (site.folder / "delay").write_text("0.9")
    prometheus.expect("TicketingNoLeader")
    assert not is_granted(site)
    eventually(lambda: "round trip" in hosts[0].get("/readyz"), "the page gives the reason")
    assert "ticketing_raft_peer_round_trip_seconds" in hosts[0].get("/metrics")

    (site.folder / "delay").unlink()
    site.take()
    prometheus.expect_end("TicketingNoLeader|TicketingRoundTripLong")
    assert prometheus.fired("critical") <= {"TicketingNoLeader", "TicketingNothingCommitted"}


@follows(f"{PAGE}#large-packets-are-lost")
def test_a_wrong_mtu_on_every_link_is_reported_and_corrected(site: Site, reader: Reader) -> None:
    if shutil.which("ping") is None:
        pytest.skip("no ping in PATH (Debian: iputils-ping)")
    hosts = site.cluster()
    prometheus = Prometheus(site, reader)
    ping, lower = reader.blocks(f"{PAGE}#large-packets-are-lost")
    reader.run(ping, hosts[0])
    for host in hosts:
        # Otherwise, the kernel passes several packets as one.
        host.run("ip link set eth0 gso_max_segs 1")
        drop(host, "ip saddr 192.0.2.1-192.0.2.3 meta length gt 1400")
    burst = "timeout 5 ticketing bench --callers 100 --duration 1s"
    site.client_host.run(f"while [ ! -e enough ]; do {burst} || :; sleep 2; done > load.log 2>&1 &")

    prometheus.expect("TicketingNothingCommitted|TicketingNoLeader")
    eventually(lambda: "entries_not_received" in logs(site), "a log names the cause")
    reader.run(ping, hosts[0], code=1)
    reader.run(ping.replace("1472", "1372"), hosts[0])
    reader.run(lower, *hosts)
    site.client_host.run("touch enough")
    site.take()
    site.client_host.run("ticketing bench --callers 100 --duration 1s")
    prometheus.expect_end("TicketingNothingCommitted|TicketingNoLeader")


@follows(f"{PAGE}#nothing-is-committed")
def test_hanging_disks_on_a_majority_are_reported(site: Site, reader: Reader) -> None:
    if shutil.which("strace") is None:
        pytest.skip("no strace in PATH")
    hosts = site.cluster()
    site.start_job()
    prometheus = Prometheus(site, reader)
    leader = site.leader()
    followers = [host for host in hosts if host is not leader]
    for host in followers:
        host.run("""strace -fqq -o /dev/null -p $(cat /var/lib/service/pid) \\
            --trace=fsync,fdatasync --inject=fsync,fdatasync:delay_exit=600s > strace.log 2>&1 &
            echo $! > tracer""")
    site.client_host.run(NEW_CLIENTS)

    prometheus.expect("TicketingNothingCommitted|TicketingNoLeader")
    assert not is_granted(site)
    for host in followers:
        assert "slow_disk" in host.log
        host.run("kill $(cat tracer)")
    site.take()
    prometheus.expect_end("TicketingNothingCommitted|TicketingNoLeader")


@follows(f"{PAGE}#a-file-cant-be-loaded")
def test_a_broken_access_file_is_reported_and_a_secret_revoked(site: Site, reader: Reader) -> None:
    server, *_ = site.cluster()
    secrets, rules_file = (server.folder / "etc/ticketing" / name for name in ("secret", "access"))
    kept = secrets.read_text()
    secrets.write_text(f"{kept}\nleaked a-secret-that-has-leaked\n")
    rules_file.write_text("default *\nleaked *\n")
    server.set(access_file="/etc/ticketing/access")
    server.run("systemctl restart ticketing")
    prometheus = Prometheus(site, reader)

    rules_file.write_text("default * \nleaked *\n")
    secrets.write_text(kept)
    eventually(lambda: "reloaded_in_part what=secrets names=default\n" in server.log, "revoked")
    prometheus.expect("TicketingReloadFailing")
    assert 'ticketing_reload_failing{file="access-file"} 1' in server.page("/metrics")
    cause = "reload_failed what=secrets: /etc/ticketing/access: line 1: there is a space"
    eventually(lambda: server.log.count(cause) > 1, "the log repeats the cause")

    rules_file.write_text("default *\n")
    eventually(lambda: "info reloaded " in server.log, "the files are loaded")
    prometheus.expect_end("TicketingReloadFailing")
