"""Follows the pages on administration, the console and monitoring."""

import json
import re
from pathlib import Path

import pytest
import ticketing_server.web
from hosts import ADMIN_SOCKET, TICKETINGD, Site, eventually
from runbooks import Reader, follows, on_both_servers

from tools.builds.environments import ROOT

pytestmark = pytest.mark.slow
SHIFTED_CLOCK = ROOT / "integrations/tests/shifted_clock.c"


@on_both_servers
@follows("admin.md", "admin.md#release-a-teams-tickets")
def test_each_admin_command_does_what_the_table_says(site: Site, reader: Reader) -> None:
    hosts = site.cluster()
    token = site.take("held")
    site.client_host.run("ticketing acquire held > next 2> /dev/null &")
    leader = site.leader()
    eventually(lambda: leader.status()["waiters"], "a client waits")
    assert "leader" in reader.run(*reader.blocks("admin.md"), leader)
    assert str(token) in leader.admin("tickets --key held --limit 1 --after 1")
    assert str(token) in leader.admin(r"tickets --key 'hel\x64'")
    assert len(json.loads(leader.admin("--json waiters --all"))["waiters"]) == 1
    (ticket,) = json.loads(leader.admin("--json tickets"))["tickets"]
    assert ticket["last_name"], "the command that acquired it has ended"
    leader.admin(f"force-release held {token} --reason hangs")
    eventually((site.client_host.home / "next").read_text, "the waiter gets the key")
    assert "hangs" in leader.log
    leader.admin(f"force-release held {token}", code=6)

    dry_run, release = reader.blocks("admin.md#release-a-teams-tickets")
    site.take("billing/1")
    assert "would release 1 ticket" in reader.run(dry_run, leader)
    assert "released 1 ticket" in reader.run(release, leader)
    site.take("billing/1")

    slot = (hosts.index(leader) + 1) % 3
    leader.admin(f"transfer --to {slot}")
    eventually(lambda: site.leader() is hosts[slot], "the other node leads")
    status = "TICKETING_ADMIN_SECRET_FILE=/etc/ticketing/admin-secret ticketingd admin status"
    reader.run(f"TICKETING_ADMIN_ADDRESS={ADMIN_SOCKET} {status}", leader)
    leader.admin("drain")
    assert leader.exit_code() == 0
    leader.admin("status", code=3)
    leader.admin("--help")
    reader.run("ticketing-admin --help; ticketing-server --version", leader)


@on_both_servers
@follows("console.md", "console.md#actions")
def test_the_console_ends_a_ticket(site: Site, reader: Reader) -> None:
    host = site.add(0)
    host.run("systemctl start ticketing")
    # These hosts have no SSH server, so the test opens the far end of the tunnel.
    (tunnel,) = map(reader.use, reader.blocks("console.md"))
    assert f"-L 5228:127.0.0.1:5228 {host.name}" in tunnel
    assert "<html" in host.get("/")
    assert json.loads(host.get("/console/overview"))
    host.run("systemctl stop ticketing")

    (start,) = reader.blocks("console.md#actions")
    host.run(f"( {reader.use(start).replace(TICKETINGD, site.program)}) > log 2>&1 &")
    host.wait_until_ready()
    token = host.run("ticketing acquire --lease 1h held").partition(":")[0]
    assert "<html" in host.get("/")
    host.run(f"""curl --fail -X POST -H 'Origin: http://127.0.0.1:5228' \\
        -H "Authorization: Bearer $(cat admin.secret)" \\
        'http://127.0.0.1:5228/console/release?key=held&token={token}&reason=hangs'""")
    host.run("ticketing acquire --no-wait held")
    eventually(lambda: "hangs" in host.run("cat log"), "the log has the reason")

    # server/tests/programs/console/test_page.py clicks through the console in a browser.
    files = Path(ticketing_server.web.__file__).parent.rglob("*")
    console = "".join(file.read_text() for file in files if file.suffix in (".js", ".html"))
    views = re.findall(r"^\| ([A-Z]\w+)(?:, or (\w+))? \|", reader.sections["console.md"], re.M)
    labels = re.findall(r'"([A-Z].*?)"', reader.sections["console.md#actions"])
    assert views
    assert labels
    for label in (*labels, *(name for pair in views for name in pair)):
        assert label in console


@on_both_servers
@follows("monitoring.md", "ports.md#http-pages", "logs.md")
def test_the_http_pages_have_their_fields(site: Site, reader: Reader) -> None:
    server, client_host = site.single(), site.client_host
    site.take("'a \"b\\'", "--shared")
    for path in ("/healthz", "/readyz", "/readyz?wait_for_peers_s=40", "/status"):
        server.page(path)
    assert "<html" in server.get("/")
    assert "\nprocess_open_fds " in server.page("/metrics")

    def code(curl: str, path: str) -> str:
        return client_host.run(f"{curl} -so /dev/null -w '%{{http_code}}' {path}")

    base = f"http://{server.address}:5228"
    assert [code("curl", f"{base}{path}") for path in ("/metrics", "/readyz")] == ["200", "200"]
    with_token = 'curl -H "Authorization: Bearer $(cat secrets/console-token)"'
    assert code(with_token, f"{base}/status") == "403"
    assert code("curl -H 'Host: stranger.example'", f"{base}/status") == "421"
    assert "401" in server.run("curl --fail http://localhost:5228/status", code=22)

    status = server.status()
    ticket = status["tickets_listed"][0]
    assert {"table_version", "grants_paused", "not_ready", "all_listed"} <= set(status)
    assert {"limit", "shared", "connected", "label", "last_label"} <= set(ticket)
    token = ticket["token"]
    server.admin(rf"force-release 'a \x22b\x5c' {token}")
    eventually(lambda: r'"a \x22b\x5c"' in server.log, "the log escapes the key")

    server.set(allow_plaintext="on")
    server.run("systemctl restart ticketing")
    assert [code(curl, f"{base}/status") for curl in (with_token, "curl")] == ["200", "401"]

    # Without a token, /status is open to this machine only if clients need no secret.
    server.set(http_token_file="")
    server.run("systemctl restart ticketing")
    assert "403" in server.run("curl --fail http://localhost:5228/status", code=22)
    server.set(listen="127.0.0.1:5225", secret_file="")
    server.run("systemctl restart ticketing")
    server.run("curl --fail --silent http://localhost:5228/status")
    server.run("curl --fail -H 'X-Forwarded-For: 192.0.2.9' http://localhost:5228/status", code=22)
    assert ("<html" in server.get("/")) == (site.program != TICKETINGD)

    server.set(data_dir="off")
    server.run("systemctl restart ticketing")
    assert ('"tickets"' in server.get("/status")) == (site.program != TICKETINGD)
    for setting in ({"http_host": "a"}, {"http_token_file": "/etc/ticketing/console-token"}):
        server.set(http_host="")
        server.set(**setting)
        server.run("systemctl restart ticketing")
        assert server.status()["tickets"] == 0
        assert "<html" in server.get("/")


@follows("logs.md#warnings-about-safety")
def test_the_log_has_the_warnings_about_safety(site: Site, reader: Reader) -> None:
    hosts = [site.add(slot) for slot in range(3)]
    hosts[2].run(f"cc -shared -fPIC -o /etc/clock.so '{SHIFTED_CLOCK}'")
    for line in ("LD_PRELOAD=/etc/clock.so", "CLOCK_OFFSET_MS=3600000"):
        hosts[2].run(f"echo {line} >> /etc/ticketing/environment")
    site.start(hosts)
    eventually(lambda: "clock_skew" in hosts[0].log, "the clock is noticed")
    hosts[2].run("sed -i /^LD_PRELOAD=/d /etc/ticketing/environment")

    def lose_all_data() -> None:
        for host in hosts:
            host.run("systemctl stop ticketing; rm -r /var/lib/ticketing")
        site.start(hosts)

    lose_all_data()
    leader = site.leader()
    leader.admin("snapshot first.snap")
    stored = leader.folder / "lib/ticketing"
    eventually(lambda: any(stored.glob("snapshot-*[0-9a-f]")), "the snapshot is stored")
    leader.run("truncate --size 9 /var/lib/ticketing/snapshot-*")
    leader.admin("snapshot second.snap")
    leader.run("systemctl stop ticketing")
    with max(stored.glob("wal-*")).open("r+b") as segment:
        segment.seek(len(segment.read().rstrip(b"\0")) + 100)
        segment.write(b"torn")
    leader.run("systemctl start ticketing")
    eventually(lambda: " data_dir " in leader.log, "the node reports the end of its log")
    assert any(stored.glob("torn-*"))
    site.leader()
    token = site.take("held")
    lose_all_data()
    site.take("held")
    site.client_host.attempt(f"ticketing extend {token}:held")
    eventually(lambda: any("grace_too_short" in each.log for each in hosts), "a node warns")
    site.restore_beside(hosts[2])
    logs = "".join(each.log for each in hosts)
    for event in ("new_data_dir", "cluster_founded", "snapshot_damaged"):
        assert event in logs
