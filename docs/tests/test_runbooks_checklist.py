"""Follows the checklist on a running cluster."""

from __future__ import annotations

import re

import pytest
from hosts import TICKETINGD, Site
from runbooks import Reader, follows, on_both_servers

from tools.builds.environments import ROOT

pytestmark = pytest.mark.slow
PROGRAMS, SETTINGS = "checklist.md#your-programs", "checklist.md#the-settings"
MACHINES = "checklist.md#the-machines"


@on_both_servers
@follows("checklist.md", PROGRAMS, SETTINGS, MACHINES, "checklist.md#day-to-day")
def test_a_cluster_meets_the_checklist(site: Site, reader: Reader) -> None:
    a, *_ = hosts = site.cluster()
    # integrations/tests runs the statements of the page on fencing.
    (statements,) = map(reader.use, reader.blocks(PROGRAMS))
    fencing = (ROOT / "docs/fencing.md").read_text().splitlines()
    assert set(statements.splitlines()) < set(fencing)

    limits, restart = reader.blocks(SETTINGS)
    for host in hosts:
        host.set(restart_grace="30s", max_lease="30s", max_memory="1GiB")
        reader.run(restart, host)
    pasted = re.sub(f"{TICKETINGD}(?! environment)", site.program, reader.use(limits))
    assert re.search(r"(?m)^max-held-keys +\d+ +max-memory", a.run(pasted))
    site.client_host.run("ticketing run default -- true")
    assert "lease" in site.client_host.run("ticketing run --lease 31s long -- true", code=64)

    a.set(max_memory="1 gig")
    assert "1 gig" in reader.run(restart, a, code=2)
    a.page("/readyz")

    (find,) = reader.blocks(MACHINES)
    assert reader.run(find, a) == ""
    a.run("chmod o+r /etc/ticketing/secret /etc/ticketing/server.key")
    assert len(reader.run(find, a).split()) == 2
