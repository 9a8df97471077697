"""Lets two programs deadlock, and finds and cures that as the manual says."""

import re

import pytest
from hosts import Site, eventually
from runbooks import Reader, follows, on_both_servers

pytestmark = pytest.mark.slow

JOB = """
import pathlib, ticketing.sync
lease = dict(lease=10)
with ticketing.sync.connect(name="{name}") as client, client.acquire("{first}", **lease):
    client.acquire("gate").release()
    with client.acquire("{second}"):
        pathlib.Path("{name}.done").touch()
"""


@on_both_servers
@follows("troubleshooting.md#two-programs-wait-for-each-other")
def test_the_listings_show_a_deadlock_and_stopping_one_ends_it(site: Site, reader: Reader) -> None:
    server, client_host = site.single(), site.client_host
    site.take("gate", "--lease 10m")
    gate_token = server.admin("tickets").splitlines()[-1].split()[0]
    jobs = {"billing": ("account/1", "account/2"), "refunds": ("account/2", "account/1")}
    for name, (first, second) in jobs.items():
        job = JOB.format(name=name, first=first, second=second)
        client_host.run(f"python -c '{job}' > {name}.log 2>&1 & echo $! > {name}.pid")

    def keys_in(listing: str) -> dict[str, list[str]]:
        rows = server.admin(listing).splitlines()
        return {
            name: re.findall(r"account/\d", row) for row in rows for name in jobs if name in row
        }

    held = {name: [first] for name, (first, _) in jobs.items()}
    wanted = {name: [second] for name, (_, second) in jobs.items()}
    eventually(lambda: keys_in("tickets") == held, "each job has its first key")
    server.admin(f"force-release gate {gate_token}")
    eventually(lambda: keys_in("waiters") == wanted, "each job waits for the other's key")
    assert keys_in("tickets") == held

    client_host.run("kill $(cat billing.pid)")
    eventually((client_host.home / "refunds.done").exists, "the other job gets both keys")
