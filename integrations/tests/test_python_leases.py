"""Checks that the clients on the Python frameworks' pages leave a call's own lease alone."""

import re

import pytest
import ticketing.sync
from python_apps import blocks
from ticketing_conformance.polling import eventually
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.testing import ServerThread


@pytest.mark.parametrize("page", ["celery", "django", "fastapi"])
def test_the_lease_of_a_call_ends(page):
    (arguments,) = re.findall(r"\.connect\(([^)]*)\)", blocks(page)[0])
    options = eval(f"dict({arguments})")
    with ServerThread() as server, ticketing.sync.connect(server.url, **options) as locks:
        ticket = locks.acquire("k", lease=TIME_SCALE)
        eventually(lambda: ticket.is_lost, "the end of the lease")
