"""Follows the entries of the troubleshooting page that need no Prometheus, and checks its links."""

import re

import pytest
from alerting import rules
from hosts import Site, eventually
from runbooks import (
    Reader,
    follows,
    on_both_servers,
    sections,
)

from tools.release.source import REPOSITORY

PAGE = "troubleshooting.md"


def entries(*anchors: str) -> list[str]:
    return [f"{PAGE}#{anchor}" for anchor in anchors]


def test_every_alert_links_to_the_entry_that_names_it() -> None:
    named = [
        (alert, f"{REPOSITORY}/blob/main/docs/operate/{section}")
        for section, text in sections().items()
        for line in re.findall(r"^Alerts?: .*", text, re.MULTILINE)
        for alert in re.findall(r"`(\w+)`", line)
    ]
    linked = [(alert, rule["annotations"]["runbook_url"]) for alert, rule in rules().items()]
    assert sorted(named) == sorted(linked)


@on_both_servers
@pytest.mark.slow
@follows(
    *entries(
        "no-server-answers",
        "the-cluster-has-no-leader",
        "grants-are-paused",
        "requests-are-slow",
        "the-disk-is-slow",
        "the-server-is-short-of-cpu",
        "leadership-keeps-changing",
        "locks-work-but-an-outage-is-near",
        "a-node-is-down",
        "names-resolve-slowly-or-not-at-all",
    )
)
def test_a_cluster_shows_what_the_entries_say(site: Site, reader: Reader) -> None:
    a, b, c = site.cluster()
    reader.run("ticketing check", site.client_host)
    metrics = a.get("/metrics")
    assert "\nticketing_wal_fsync_duration_seconds_bucket" in metrics
    assert "\nticketing_loop_lag_seconds " in metrics
    assert "\nprocess_cpu_seconds_total " in metrics

    b.crash()
    c.crash()
    eventually(lambda: "majority" in a.page("/readyz"), "the page gives the reason")
    eventually(lambda: "peer_unreachable" in a.log, "the log names the missing nodes")
    assert 'ticketing_raft_peer_up{peer="1"} 0' in a.get("/metrics")
    site.client_host.run("ticketing check", code=69)
    b.run("systemctl start ticketing")
    site.take()

    (look_up,) = reader.blocks(f"{PAGE}#names-resolve-slowly-or-not-at-all")
    assert b.address in reader.run(look_up, a)
    for host in (a, b, c):
        host.run("rm -f /etc/resolv.conf; echo nameserver 127.0.0.1 > /etc/resolv.conf")
        (host.folder / "etc/hosts").write_text(f"{host.address} {host.name}\n")
    reader.run(look_up, a, code=2)
    c.run("systemctl start ticketing")
    eventually(lambda: "peer_dns" in a.log + b.log + c.log, "the log names DNS")
    site.publish_names()
    c.wait_until_ready()
    assert "leader_changed" in a.log + b.log + c.log


@on_both_servers
@pytest.mark.slow
@follows(
    *entries(
        "some-clients-fail",
        "no-greeting-arrives",
        "a-crowd-returns-over-tls",
        "a-secret-is-refused",
        "a-limit-is-reached",
        "one-key-causes-trouble",
        "leases-run-out",
        "a-server-is-not-ready",
        "the-log-grows",
        "a-certificate-expires",
    )
)
def test_a_server_shows_what_the_entries_say(site: Site, reader: Reader) -> None:
    server, client_host = site.single(), site.client_host
    server.set(max_held_keys="2")
    server.run(r"printf '\nspare %s\n' $(ticketing-server secret) >> /etc/ticketing/secret")
    server.run("systemctl stop ticketing")
    assert server.exit_code() == 0
    server.run("systemctl start ticketing")

    reader.run(f"TICKETING_URL=ticketings://{server.name}:5225 ticketing ping", client_host)
    plain = f"unset TICKETING_CA_FILE; TICKETING_URL=ticketing://{server.name}:5225 ticketing check"
    assert "no greeting" in client_host.run(plain, code=69)
    (key_type,) = reader.blocks(f"{PAGE}#a-crowd-returns-over-tls")
    assert "id-ecPublicKey" in reader.run(key_type, server)
    client_host.run(
        "echo a-wrong-secret > wrong; TICKETING_SECRET_FILE=wrong ticketing ping", code=77
    )
    eventually(lambda: "auth_failed" in server.log, "the log has the refusal")

    site.take("short", "--lease 1s")
    eventually(lambda: re.search("lease_over.*short", server.log), "the log names the key")
    site.start_job()
    site.take("newer")
    assert client_host.attempt("ticketing acquire --no-wait third").returncode
    # The holder of "newer" has disconnected, and no secret has a prefix, so only the job counts.
    named = "limit_reached.*held_keys.*top_secret=default top_count=1"
    eventually(lambda: re.search(named, server.log), "the log names the limit and the secret")
    *_, oldest, _ = server.admin("tickets").splitlines()
    assert client_host.address in oldest
    server.admin(f"force-release job {oldest.split()[0]}")
    site.take("job")

    assert "\nticketing_limit{" in server.get("/metrics")
    server.run("rm -r /var/lib/ticketing")
    eventually(lambda: "deleted" in server.page("/readyz"), "the page gives the reason")
