"""Follows the sections that involve both servers: moving, backups, and the admin port."""

import re

import pytest
from hosts import ADMIN_SOCKET, Host, Site, eventually
from recovery_steps import RESTORE, choose
from runbooks import RESTART, Reader, follows, starts_with_reference

pytestmark = pytest.mark.slow
THERE, BACK = "python-server.md#move-to-ticketingd", "python-server.md#move-back"
SWITCH = "upgrade.md#switch-to-the-packages-unit"
VERSION_3, TOOLS = "python-server.md#clients-of-protocol-version-3", "python-server.md#tools"
CERTIFICATES, LIMITS = "python-server.md#settings-and-certificates", "python-server.md#limits"
BACKUP = "backup.md#take-a-backup"
ADMIN_SECRET = "/etc/ticketing/admin-secret"
GRPC_CALL = f"""
import grpc
from ticketing_server.admin import admin_pb2 as pb
(service,) = pb.DESCRIPTOR.services_by_name.values()
call = grpc.insecure_channel("127.0.0.1:5229").unary_unary(f"/{{service.full_name}}/Status")
secret = open("{ADMIN_SECRET}").read().strip()
assert call(b"", metadata=[("authorization", "Bearer " + secret)])
"""
VERSION_3_CLIENT = """
import sys, time
from ticketing_conformance.server_suite.raw import Target
from ticketing_conformance.server_suite.raw_v3 import RawV3Client
secret = open("secret", "rb").read().strip()
client = RawV3Client(Target(sys.argv[1], 5226), secret, cluster_id=bytes.fromhex(sys.argv[2]))
time.sleep(86_400)
"""


@pytest.fixture
def server(site: Site) -> Host:
    """A durable ticketing-server, on a host that also has ticketingd and a client."""
    host = site.single()
    host.variables = site.client_host.variables | host.variables
    host.run(f"echo 127.0.0.1 localhost {host.name} > /etc/hosts")
    return host


def acquire(server: Host, key: str, code: int = 0) -> str:
    """Ask for a key from the server's own host, and keep the ticket."""
    return server.run(f"ticketing acquire -q --no-wait --lease 1h {key}", code)


def token_of(ticket: str) -> int:
    return int(ticket.partition(":")[0])


def move(reader: Reader, section: str, host: Host, *, is_node: bool = False) -> None:
    """Change a host's program as a section says, and restart it."""
    (restart,) = reader.blocks(RESTART)
    reader.run(*reader.blocks(SWITCH if section == THERE else BACK), host)
    reader.run(restart if is_node else restart.partition("\n")[2], host)
    assert host.runs_ticketingd() == (section == THERE)


def limits_of(host: Host) -> list[float]:
    pattern = r'(?m)^ticketing_limit{resource="(?:connections|held_keys|waiters)"} (\S+)'
    limits = sorted(map(float, re.findall(pattern, host.get("/metrics"))))
    assert len(limits) == 3
    return limits


def check_first(reader: Reader, *hosts: Host) -> None:
    for host in hosts:
        host.expose_ticketingd()
        assert reader.run(reader.blocks(VERSION_3)[0], host).split()[1] == "off"
        assert "would start" in reader.run(*reader.blocks(CERTIFICATES), host)
        reader.run(*reader.blocks(LIMITS), host)


@starts_with_reference
def test_a_durable_server_keeps_its_tickets_in_both_directions(
    server: Host, reader: Reader
) -> None:
    first = acquire(server, "first")
    check_first(reader, server)
    reader.run(*reader.blocks(BACKUP), server)
    move(reader, THERE, server)
    acquire(server, "first", code=75)
    second = acquire(server, "second")
    assert token_of(second) > token_of(first)
    assert "second" in server.admin("tickets")

    move(reader, BACK, server)
    for key in ("first", "second"):
        acquire(server, key, code=75)
    assert token_of(acquire(server, "third")) > token_of(second)


@starts_with_reference
@follows(
    "python-server.md",
    "python-server.md#when-to-choose-it",
    "python-server.md#what-differs",
    "python-server.md#move-between-the-servers",
    "python-server.md#swap-the-image",
    LIMITS,
    THERE,
    BACK,
)
def test_a_cluster_keeps_its_tickets_in_both_directions(site: Site, reader: Reader) -> None:
    hosts = [site.add(slot) for slot in range(3)]
    for host in hosts:
        host.set(max_memory="1GiB")
    site.start(hosts)
    site.start_job()
    token = site.take("held")
    site.client_host.run("ticketing run held -- touch got > waiter.log 2>&1 &")
    eventually(lambda: site.leader().status()["waiters"], "a client waits")
    a, b, _ = hosts
    limits = limits_of(a)
    both = "ticketing-server --print-settings; ticketingd --print-settings"
    derived = a.run(f"set -a; . /etc/ticketing/environment; {both}")
    for name in ("max-waiters", "max-held-keys"):
        in_python, in_ticketingd = map(int, re.findall(rf"(?m)^{name} +(\d+)", derived))
        assert in_python < in_ticketingd
    check_first(reader, *hosts)
    reader.run(*reader.blocks(BACKUP), a)

    tokens = [token]
    for section in (THERE, BACK):
        for slot, host in enumerate(hosts):
            move(reader, section, host, is_node=True)
            assert limits_of(host) == limits
            if (leader := site.leader()) is not host:
                leader.admin(f"transfer --to {slot}")
                eventually(lambda host=host: site.leader() is host, "the moved node leads")
            site.expect_job()
            assert site.is_refused("held")
            tokens.append(site.take())
            for each in hosts:
                each.wait_until_ready()
    assert tokens == sorted(set(tokens))
    assert not any("version_3_peer" in host.log for host in hosts)
    assert not (site.client_host.home / "got").exists()
    site.client_host.run(f"ticketing release {token}:held")
    eventually((site.client_host.home / "got").exists, "the waiter gets the key")

    # No node is restarted while another is down.
    b.crash()
    started = a.run("cat /var/lib/service/pid")
    reader.run(*reader.blocks(RESTART), a, code=7)
    assert a.run("cat /var/lib/service/pid") == started
    a.admin("status")


@starts_with_reference
@follows(
    "python-server.md#check-first",
    VERSION_3,
    TOOLS,
    CERTIFICATES,
    "ports.md#clients-of-protocol-version-3",
)
def test_the_checks_find_what_ticketingd_lacks(site: Site, reader: Reader) -> None:
    a, b, _ = hosts = [site.add(slot) for slot in range(3)]
    a.set(listen_v3="0.0.0.0:5226", allow_plaintext="on")
    site.start(hosts)
    a.expose_ticketingd()
    setting, connections = reader.blocks(VERSION_3)
    (check,) = reader.blocks(CERTIFICATES)
    assert "0.0.0.0:5226" in reader.run(setting, a)
    assert "TICKETING_LISTEN_V3 is not supported" in reader.run(check, a, code=2)
    assert not reader.run(connections, a, code=1)
    (site.client_host.home / "old.py").write_text(VERSION_3_CLIENT)
    cluster_id = a.status()["node"]["cluster_id"]
    site.client_host.run(f"python old.py {a.name} {cluster_id} > old.log 2>&1 &")
    eventually(lambda: a.attempt(connections).stdout.endswith(" 1.0\n"), "the client is counted")
    reader.run("ticketing ping", site.client_host)

    # The reader overlooks node 0.
    check_first(reader, b)
    move(reader, THERE, b, is_node=True)
    eventually(lambda: "version_3_peer" in b.log, "the moved node warns")
    assert "in_cluster" in b.log
    for path in ("/status", "/readyz"):
        b.page(path)
    b.admin("status")
    reader.run(f"ticketing-admin --secret-file {ADMIN_SECRET} status", b)

    a.set(listen_v3="")
    a.run(f"chmod 600 {ADMIN_SECRET}")
    assert "Permission denied" in reader.run(check, a, code=2)
    a.run(f"chmod 640 {ADMIN_SECRET}")

    a.run("""openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes -subj /CN=Node \\
        -keyout /etc/ticketing/other.key -out /etc/ticketing/other.pem
        chgrp ticketing /etc/ticketing/other.key && chmod 640 /etc/ticketing/other.key""")
    a.set(peer_tls_cert="/etc/ticketing/other.pem", peer_tls_key="/etc/ticketing/other.key")
    assert "P-256" in reader.run(check, a, code=2)
    assert a.get("/readyz") == "ready\n"


@starts_with_reference
@follows(BACKUP)
def test_each_server_starts_from_the_backup_of_the_other(server: Host, reader: Reader) -> None:
    stop, restore, start = reader.blocks(RESTORE)
    for section, key in ((THERE, "first"), (BACK, "second")):
        token = token_of(acquire(server, key))
        server.run("rm -f backup.snap")
        reader.run(*reader.blocks(BACKUP), server)
        move(reader, section, server)
        reader.run(stop, server)
        choose(reader, server, token, grace="0s")
        reader.run(restore, server)
        reader.run(start, server)
        assert server.runs_ticketingd() == (section == THERE)
        acquire(server, key, code=75)
        assert token_of(acquire(server, f"after-{key}")) > token


@starts_with_reference
@follows("admin.md#access", "ports.md#the-admin-port")
def test_the_admin_port_of_each_server_admits_its_clients(server: Host, reader: Reader) -> None:
    def administer() -> None:
        server.admin("status")
        reader.run(f"ticketing-admin --secret-file {ADMIN_SECRET} status", server)
        for variable in (f"SECRET_FILE={ADMIN_SECRET}", f"SECRET=$(cat {ADMIN_SECRET})"):
            reader.run(f"TICKETING_ADMIN_{variable} ticketingd admin status", server)

    def post(*headers: str, content_type: str = "application/proto", method: str = "Status") -> int:
        bearer = f"authorization: Bearer $(cat {ADMIN_SECRET})"
        lines = (bearer, f"Content-Type: {content_type}", *headers)
        options = " ".join(f'--header "{line}"' for line in lines)
        url = f"http://127.0.0.1:5229/ticketing.admin.v1.Admin/{method}"
        command = f"curl --silent -o /dev/null -w '%{{http_code}}' -X POST {options} {url}"
        return int(server.run(command))

    (server.home / "call.py").write_text(GRPC_CALL)
    server.set(admin_listen=f"127.0.0.1:5229,{ADMIN_SOCKET}")
    server.run("systemctl restart ticketing")
    administer()
    server.run("python call.py")

    move(reader, THERE, server)
    administer()
    server.run("python call.py", code=1)
    eventually(lambda: "admin_denied" in server.log, "the server logs the gRPC call")
    assert server.page("/readyz") == "ready\n"
    assert post("Host: localhost", "Content-Length: 0") == 200
    assert post(content_type="application/connect+proto", method="TakeSnapshot") == 200
    assert post("Origin: http://localhost") >= 400
    assert post("Host: other.example") >= 400
    assert post(content_type="text/plain") >= 400
