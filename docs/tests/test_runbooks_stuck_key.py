"""Lets one of several workers hang, and gets from the alert to a free key as the manual says."""

import re

import pytest
from alerting import Prometheus
from hosts import WAIT_S, Site, eventually
from runbooks import Reader, follows
from ticketing_server.admin.cli.errors import REFUSED

pytestmark = pytest.mark.slow

ENTRY = "troubleshooting.md#a-key-stays-locked"
STUCK_AFTER_S = 170
"""The rule's 150 s, a wait and a renewal. The servers' times don't scale."""
WORKER = """
import os, pathlib, time, ticketing.sync
name = os.environ["TICKETING_NAME"]
with ticketing.sync.connect(key_prefix="shop/") as client:
    while True:
        try:
            with client.acquire("payments", wait_timeout=5):
                if pathlib.Path(f"{name}.hangs").exists():
                    time.sleep(86400)
                pathlib.Path("paid").touch()
        except ticketing.WaitTimeoutError:
            pass
        time.sleep(1)
"""


@follows(ENTRY, "monitoring.md#stuck-tickets")
def test_a_hung_worker_is_reported_and_its_ticket_ended(site: Site, reader: Reader) -> None:
    hosts, client_host = site.cluster(), site.client_host
    (list_stuck,) = reader.blocks(ENTRY)
    (listed,) = re.findall(r"`TICKETING_LONG_HELD_KEYS=(.*?)`", reader.sections[ENTRY])
    for host in hosts:
        host.set(long_held_keys=f"{listed},shop/beat")
        host.run("systemctl restart ticketing")
        host.wait_until_ready()
    paid = client_host.home / "paid"
    for number in range(4):
        client_host.run(
            f"TICKETING_NAME=worker-{number} python -c '{WORKER}' > {number}.log 2>&1 &"
        )
    # These two elections must stay silent, although their standbys keep giving up.
    for key in ["shop/beat", "invoices/leader"] * 2:
        standby = f"while :; do ticketing run {key} --wait 20s -- sleep 1d || :; done"
        client_host.run(f"{standby} >> elections.log 2>&1 &")
    eventually(paid.exists, "the workers pay")
    (client_host.home / "worker-2.hangs").touch()
    prometheus = Prometheus(site, reader)

    def is_logged() -> bool:
        return any(" warning key_stuck keys=shop/payments " in host.log for host in hosts)

    eventually(is_logged, "the leader warns", wait_s=STUCK_AFTER_S + WAIT_S, every_s=1)
    assert prometheus.expect("TicketingKeyStuck")["runbook_url"].endswith(ENTRY)
    paid.unlink()

    leader = site.leader()
    follower = next(host for host in hosts if host is not leader)
    state, *_, command = reader.run(list_stuck, follower).splitlines()
    assert f", leader {leader.name}:" in state
    refusal = follower.run(command, REFUSED)
    assert f"the leader's machine, which clients reach at {leader.name}:" in refusal
    _, _, row, _, command = reader.run(list_stuck, leader).splitlines()
    assert all(it in row for it in ("(stuck)", " worker-2;", " shop/payments"))
    assert not paid.exists()
    leader.run(command)
    eventually(paid.exists, "the other workers pay again")
    prometheus.expect_end("TicketingKeyStuck")
    log = "".join(host.log for host in hosts)
    assert set(re.findall(r" key_stuck keys=(\S+)", log)) == {"shop/payments"}
