"""Follows the checklist on a running cluster, and behind the firewall of the cluster's page."""

import re

import pytest
from hosts import TICKETINGD, Host, Site
from runbooks import RESTART, Reader, follows, on_both_servers

from tools.builds.environments import ROOT

pytestmark = pytest.mark.slow
PROGRAMS, SETTINGS = "checklist.md#your-programs", "checklist.md#the-settings"
MACHINES = "checklist.md#the-machines"
PORTS = "cluster.md#start-the-nodes"
CALL_TO_A_NODE = re.compile(r"curl [^\n&|]*http://[^ /]+\.example:\d+/\w+")


def firewall(text: str, callers: dict[str, list[Host]]) -> str:
    """Return the command that opens only what the text's sentence "Open port …" names."""
    (sentence,) = re.findall(r"Open port (.*?)\.\s", text, re.DOTALL)
    rules = ["iif lo accept", "ct state established accept"]
    for port, whom in re.findall(r"(\d+) to (\D+)", " ".join(sentence.split())):
        addresses = [host.address for name in callers if name in whom for host in callers[name]]
        rules.append(f"tcp dport {port} ip saddr {{ {', '.join(addresses)} }} accept")
    # A refusal fails at once, while a dropped packet would keep curl waiting for minutes.
    rules.append("meta l4proto tcp reject with tcp reset")
    chain = f"chain input {{ type filter hook input priority 0; {'; '.join(rules)}; }}"
    return f"nft 'table inet firewall {{ {chain}; }}'"


@on_both_servers
@follows("checklist.md", PROGRAMS, SETTINGS, MACHINES, "checklist.md#day-to-day")
def test_a_cluster_meets_the_checklist(site: Site, reader: Reader) -> None:
    a, *_ = hosts = site.cluster()
    (limits,), (restart,) = reader.blocks(SETTINGS), reader.blocks(RESTART)
    for host in hosts:
        host.expose_ticketingd()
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


def test_the_restart_spares_a_node_whose_secret_only_root_can_read(
    site: Site, reader: Reader
) -> None:
    a, *_ = site.cluster()
    a.expose_ticketingd()
    (restart,) = reader.blocks(RESTART)
    process = a.run("cat /var/lib/service/pid")
    a.run("chmod 600 /etc/ticketing/secret")
    refused = a.attempt(restart)
    assert a.is_running, a.log[-1000:]
    assert a.run("cat /var/lib/service/pid") == process
    assert (refused.returncode, "/etc/ticketing/secret" in refused.stdout) == (2, True)
    for source in ("docs/settings.md", "deploy/package/environment"):
        (check,) = re.findall(r"ticketingd environment check /.*", (ROOT / source).read_text())
        assert "/etc/ticketing/secret" in a.run(check, code=2)

    # systemd reads the settings as root, so they may be closed to the server's user.
    a.run("chmod 640 /etc/ticketing/secret; chmod 600 /etc/ticketing/environment")
    reader.run(restart, a)
    assert a.run("cat /var/lib/service/pid") != process


def test_the_runbooks_work_behind_the_firewall_of_the_page(site: Site, reader: Reader) -> None:
    hosts, monitor = [site.add(slot) for slot in range(3)], site.connect()
    callers = {"clients": [site.client_host], "other nodes": hosts, "monitoring": [monitor]}
    for host in hosts:
        host.run(firewall(reader.sections[PORTS], callers))
    site.start(hosts)
    site.client_host.run("ticketing run key -- true; ticketing check")
    site.client_host.run("curl http://a.example:5228/readyz", code=7)
    monitor.run("curl --fail --fail-early http://{a,b,c}.example:5228/metrics")

    pages = {name: CALL_TO_A_NODE.findall(text) for name, text in reader.sections.items()}
    calling = {name.partition("#")[0] for name, calls in pages.items() if calls}
    assert calling >= {"upgrade.md", "disasters.md", "nodes.md"}
    for host in hosts:
        host.run("\n".join({call for calls in pages.values() for call in calls}))

    (restart,) = reader.blocks(RESTART)
    hosts[1].expose_ticketingd()
    reader.run(restart, hosts[1])
