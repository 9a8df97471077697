"""Follows the rules on who may connect, with a client on another host."""

import pytest
from runbooks import follows, on_both_servers

pytestmark = pytest.mark.slow
TOKEN = '"Authorization: Bearer $(cat /etc/ticketing/console-token)"'
STATUS = f"curl --silent --header {TOKEN} {{}}:5228/status"


@on_both_servers
@follows("ports.md#who-may-connect")
def test_plain_text_leaves_the_machine_only_by_choice(site, reader):
    server, other = site.single(), site.add(1)
    server.set(http_token_file="/etc/ticketing/console-token")
    server.run("systemctl restart ticketing")
    server.wait_until_ready()
    assert "ssh -L" in other.run(STATUS.format(server.address))

    server.set(tls_cert="", tls_key="")
    check = f"ticketingd environment run /etc/ticketing/environment {site.program} --check-files"
    assert "TICKETING_ALLOW_PLAINTEXT=on" in server.run(check, code=2)

    server.set(allow_plaintext="on")
    server.run(f"{check} && systemctl restart ticketing")
    server.wait_until_ready()
    assert '"tickets"' in other.run(STATUS.format(server.address))
    other.run(
        f"unset TICKETING_CA_FILE; export TICKETING_URL=ticketing://{server.address}:5225\n"
        "TICKETING_SECRET_FILE=/etc/ticketing/secret ticketing run k -- true"
    )
