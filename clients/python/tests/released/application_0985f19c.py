"""Uses a URL that 0985f19c began to accept. Never adapt this program to a newer client."""

import os

import ticketing.sync

url = "\ufeff" + os.environ["TICKETING_URL"]
with (
    ticketing.sync.connect(url) as client,
    client.acquire("0985f19c/job", wait_timeout=ticketing.FOREVER) as ticket,
):
    assert client.inspect("0985f19c/job").holders[0].token == ticket.token
