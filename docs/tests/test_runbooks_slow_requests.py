"""Makes requests slow in several ways, and finds the keys and holders with the manual."""

import re

import pytest
from alerting import Prometheus
from hosts import Host, Site, eventually
from runbooks import Reader, follows, on_both_servers

pytestmark = pytest.mark.slow
ENTRY = "troubleshooting.md#a-request-was-slow"
CONTENDED = "troubleshooting.md#find-the-most-contended-keys"
# deploy/machines has a real journal.
JOURNAL = "journalctl() { cat /var/lib/service/log; }"

JOB = """
import os, pathlib, time, ticketing.sync
with ticketing.sync.connect(name="{name}") as client, client.acquire("{key}", {options}):
    pathlib.Path("{name}.began").touch()
    while not os.path.exists("{name}.done"):
        time.sleep(0.2)
"""


def start_job(client_host: Host, name: str, key: str, options: str = "") -> None:
    """Start a job that holds a key until the file `name.done` exists."""
    job = JOB.format(name=name, key=key, options=options)
    client_host.run(f"python -c '{job}' > {name}.log 2>&1 & echo $! > {name}.pid")
    eventually((client_host.home / f"{name}.began").exists, f"{name} has the key")


@on_both_servers
@follows(ENTRY, "logs.md#slow-holds", "logs.md#the-holder-of-a-ticket")
def test_the_log_names_the_key_and_the_holder(site: Site, reader: Reader) -> None:
    hosts, client_host = site.cluster(), site.client_host
    prometheus = Prometheus(site, reader)
    (search,) = reader.blocks(ENTRY)
    for host in hosts:
        host.profile = JOURNAL

    def expect(*words: str) -> None:
        (key,) = re.findall(r"keys=(\S+)", words[0])

        def find() -> bool:
            script = reader.use(search).replace("orders/1", key)
            printed = "".join(host.attempt(script).stdout for host in hosts)
            lines = printed.splitlines()
            wanted = (*words, f" peer={client_host.address}:")
            return any(all(word in f"{line} " for word in wanted) for line in lines)

        eventually(find, f"a line has {words}")

    start_job(client_host, "slow-job", "orders/1")
    client_host.run("ticketing run orders/1 -- true > patient.log 2>&1 &")
    eventually(lambda: "orders/1" in site.leader().admin("waiters"), "a client waits")
    client_host.run("ticketing run --wait 2s orders/1 -- true", code=75)
    expect(" waiter_gave_up keys=orders/1 ", " label=slow-job;", " reason=timed_out ")
    client_host.run("touch slow-job.done")
    expect(" slow_hold keys=orders/1 ", " label=slow-job;", " reason=released ")
    expect(" slow_hold keys=orders/1 ", " token=", " held_s=", " waiter=", " waited_s=")

    for name in ("first", "second"):
        start_job(client_host, name, "pool", "limit=2")
    client_host.run("ticketing run --wait 2s --limit 2 pool -- true", code=75)
    expect(" waiter_gave_up keys=pool ", " label=first;")
    assert "second" in site.leader().admin("tickets --key pool")

    for name, signal in (("killed", "KILL"), ("stopped", "STOP")):
        start_job(client_host, name, f"orders/{name}", "lease=15")
        client_host.run(f"kill -{signal} $(cat {name}.pid)")
    site.take("orders/killed")
    assert prometheus.expect("TicketingLeasesRunOut")["runbook_url"].endswith("#leases-run-out")
    expect(" lease_over keys=orders/killed ", " label=killed;", " disconnected=eof ")
    expect(" lease_over keys=orders/stopped ", " label=stopped;", " disconnected=idle_timeout ")

    log = "".join(host.run("journalctl") for host in hosts)
    (client_id,) = re.findall(r" lease_over keys=orders/killed .*( client_id=\d+)", log)
    assert re.search(rf" holder_disconnected .* label=killed;.*{client_id}\b", log)
    assert not re.search(" holder_disconnected .* label=slow-job;", log)


@on_both_servers
@follows(CONTENDED)
def test_the_most_contended_keys_are_found_now_and_later(site: Site, reader: Reader) -> None:
    hosts, client_host = site.cluster(), site.client_host
    status, add_up = reader.blocks(CONTENDED)
    for host in hosts:
        host.profile = JOURNAL
    for name, key, wait_s in (("often", "a key", 1), ("long", "orders/1", 5)):
        start_job(client_host, name, key)
        for _ in range(2):
            client_host.run(f"ticketing run --wait {wait_s}s '{key}' -- true", code=75)

    for host in hosts:
        *_, head, first, second = reader.run(status, host).splitlines()
        assert head.endswith("CONTENDED IN THE LAST MINUTE")
        assert first.endswith("  orders/1")
        assert second.endswith("  a key")

    # A leader that steps down ends its minute at once.
    leader = site.leader()
    leader.admin("transfer")
    # `--wait` includes the time to connect, so the server may count less than two full waits.
    sums = r'([6-9]|1\d) s of waiting, 2 gave up: orders/1\n\d s of waiting, 2 gave up: "a key"\n'
    eventually(
        lambda: re.fullmatch(sums, reader.run(add_up, *hosts)),
        lambda: f"the log has both keys: {reader.run(add_up, *hosts)}",
    )
    (search,) = reader.blocks(ENTRY)
    assert re.search(" key_contended keys=orders/1 .* label=long;", reader.run(search, leader))
