"""Follows the pages on secrets and certificates, and checks the connections after each step."""

import re
from collections.abc import Sequence

import pytest
import yaml
from hosts import TICKETINGD, Host, Site, eventually
from runbooks import Reader, follows, on_both_servers

from tools.builds.environments import ROOT

pytestmark = pytest.mark.slow
CLUSTER_SECRET = "secrets.md#the-cluster-secret"
SECRET_FILES = ("secrets.md#secret-files", "secrets.md#unusual-secrets")
AUTHORITY = "tls.md#replacing-the-authority"
ACCEPTED = "tls.md#which-certificates-work"
LOCKING_OUT = "tls.md#locking-a-client-out"
INTERMEDIATE = """
    new="openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    $new -subj /CN=Team -CA certs/ca.pem -CAkey certs/ca.key -keyout team.key -out intermediate.pem
    $new -subj /CN=Client -CA intermediate.pem -CAkey team.key -keyout client.key -out client.pem \\
        -addext basicConstraints=CA:FALSE
"""
RESET = """nft -f - <<END
table inet cut {
    chain input {
        type filter hook input priority 0
        tcp dport 5227 reject with tcp reset
        tcp sport 5227 reject with tcp reset
    }
}
END"""


def links(host: Host) -> list[str]:
    return re.findall(r"^ticketing_raft_peer_up\S* (\d)", host.get("/metrics"), re.MULTILINE)


def reloading(reader: Reader, block: str, host: Host, what: str) -> None:
    """Paste a block, and wait until the server has loaded its files."""
    before = len(host.log)
    reader.run(block, host)
    loaded = re.compile(rf"reloaded .*what={what}\b")
    eventually(lambda: loaded.search(host.log[before:]), f"{host.name} loads {what}")


def is_cut_off(host: Host, hosts: Sequence[Host]) -> bool:
    """Make a node connect to the others again, and return whether a handshake is refused.

    Open connections would hide a mistake until some node restarts.
    """
    host.run(RESET)
    eventually(lambda: links(host) == ["0", "0"], "the connections end")
    starts = [len(each.log) for each in hosts]
    host.run("nft delete table inet cut")

    def is_refused() -> bool:
        logs = "".join(each.log[start:] for each, start in zip(hosts, starts, strict=True))
        return bool(re.search(r"wrong_secret|certificate", logs))

    eventually(lambda: is_refused() or links(host) == ["1", "1"], "the nodes meet again")
    return is_refused()


@follows(CLUSTER_SECRET)
def test_the_cluster_secret_changes_without_cutting_off_a_node(site: Site, reader: Reader) -> None:
    a, b, c = hosts = site.cluster()
    site.start_job()
    make, *rounds, check = reader.blocks(CLUSTER_SECRET)

    def values(host: Host) -> list[float]:
        return [float(line.split()[1]) for line in reader.run(check, host).splitlines()]

    reader.run(make, a)
    a.copy("old-cluster-secret", b, c)
    a.copy("new-cluster-secret", b, c)
    for block in rounds:
        # The middle node both makes and accepts connections.
        for host in (b, c, a):
            reloading(reader, block, host, "peers")
            assert not is_cut_off(host, hosts), block
        for host in hosts:
            eventually(lambda host=host: values(host) == [1, 1], "all are up")
    site.expect_job()
    assert a.run("cat /etc/ticketing/cluster-secret") == a.run("cat new-cluster-secret")


def test_the_cluster_secret_needs_its_second_round(site: Site, reader: Reader) -> None:
    """Adding the new secret and removing the old one is enough only for the clients' secret."""
    a, b, c = hosts = site.cluster()
    make, accept, _, remove, _ = reader.blocks(CLUSTER_SECRET)
    reader.run(make, a)
    a.copy("old-cluster-secret", b, c)
    a.copy("new-cluster-secret", b, c)
    for host in hosts:
        reloading(reader, accept, host, "peers")
    reloading(reader, remove, c, "peers")
    assert is_cut_off(c, hosts)


@on_both_servers
@follows(
    "secrets.md#changing-secrets-and-certificates",
    "secrets.md#the-clients-secret",
    "secrets.md#if-a-file-is-broken",
)
def test_a_job_outlives_a_change_of_the_clients_secret(site: Site, reader: Reader) -> None:
    hosts, client_host = site.cluster(), site.client_host
    site.start_job()
    client_host.run("cp secret old-secret")
    make, add = reader.blocks("secrets.md#the-clients-secret")
    reader.run(make, client_host)
    client_host.copy("new-secret", *hosts)
    for host in hosts:
        reloading(reader, add, host, "secrets")
    in_use = re.compile(r'ticketing_secret_connections{secret="default"} [1-9]')
    eventually(lambda: in_use.search(site.leader().page("/metrics")), "the job is counted")
    assert 'ticketing_secret_connections{secret="green"} 0' in site.leader().get("/metrics")
    client_host.run("cp new-secret secret")
    for host in hosts:
        delete = "sed -i 1d /etc/ticketing/secret; systemctl reload ticketing"
        reloading(reader, delete, host, "secrets")
    client_host.run("TICKETING_SECRET_FILE=old-secret ticketing acquire --no-wait k", code=77)
    site.expect_job()

    leader = site.leader()
    leader.run("mv /etc/ticketing/secret .; systemctl reload ticketing", code=2)
    eventually(lambda: "reload_failed" in leader.log, "the server complains")
    site.take()


@on_both_servers
@follows("secrets.md", *SECRET_FILES, "secrets.md#keys-per-team")
def test_the_example_files_restrict_a_team(site: Site, reader: Reader) -> None:
    server, client_host = site.single(), site.client_host
    secrets = "".join(reader.use(*reader.blocks(section)) for section in SECRET_FILES)
    (access,) = map(reader.use, reader.blocks("secrets.md#keys-per-team"))
    unnamed = client_host.run("ticketingd secret")
    (server.folder / "etc/ticketing/secret").write_text(f"{secrets}{unnamed}")
    (server.folder / "etc/ticketing/access").write_text(access)
    server.set(access_file="/etc/ticketing/access")
    server.run("systemctl restart ticketing", code=1)
    assert "default" in server.log.rpartition(f"{site.program}:")[2]

    (server.folder / "etc/ticketing/secret").write_text(secrets)
    server.run("systemctl start ticketing")
    (client_host.home / "secret").write_text(secrets)
    site.take("billing/1")
    client_host.run("ticketing acquire billing-eu", code=77)
    eventually(
        lambda: re.search("request_forbidden.*billing-eu.*secret=blue", server.log), "logged"
    )
    assert "billing/1" not in server.run("curl --silent http://127.0.0.1:5228/status")
    assert "billing/1" in server.page("/status")
    (client_host.home / "secret").write_text(secrets.splitlines()[-1])
    site.take("anything")

    stale = f"TICKETING_ADMIN_SECRET={'x' * 16} TICKETING_ADMIN_SECRET_FILE=admin-secret"
    refusal = server.run(f"{stale} ticketingd admin status", code=6)
    assert "came from TICKETING_ADMIN_SECRET, which overrides" in refusal

    server.run("systemctl stop ticketing")
    (server.folder / "etc/ticketing/secret").write_text(f"{unnamed}blue two words of a secret\n")
    server.set(access_file="")
    server.run("systemctl start ticketing")
    reloading(reader, "systemctl reload ticketing", server, "secrets")
    assert "line-2" in server.log


@follows("tls.md#renewing-the-certificate", AUTHORITY)
def test_the_authority_changes_without_cutting_off_a_node(site: Site, reader: Reader) -> None:
    a, b, c = hosts = site.cluster()
    client_host = site.client_host
    site.start_job()
    renew, present = reader.blocks("tls.md#renewing-the-certificate")
    reader.run(renew, client_host)
    for name in ("certs/server.pem", "certs/server.key"):
        client_host.copy(name, *hosts)
    for host in hosts:
        reloading(reader, present, host, "peers")
    shown = "openssl s_client -connect a.example:5225 2> /dev/null | openssl x509"
    assert client_host.run(shown) == client_host.run("cat certs/server.pem")

    make, *rounds = reader.blocks(AUTHORITY)
    reader.run(make, client_host)
    client_host.run("test -s new-certs/ca.key")
    client_host.copy("new-certs", *hosts)
    for block, trusted in zip(rounds, ("both.pem", "both.pem", "ca.pem"), strict=True):
        client_host.run(f"cp new-certs/{trusted} ca.pem")
        for host in (b, c, a):
            reloading(reader, block, host, "peers")
            assert not is_cut_off(host, hosts), block
        site.take()
    site.leader().run("systemctl restart ticketing")
    site.expect_job()
    assert client_host.attempt("TICKETING_CA_FILE=certs/ca.pem ticketing ping").returncode


@on_both_servers
def test_a_node_that_presents_a_new_authority_too_early_is_cut_off(
    site: Site, reader: Reader
) -> None:
    _, b, _ = hosts = site.cluster()
    make, trust, present, _ = reader.blocks(AUTHORITY)
    reader.run(make, site.client_host)
    site.client_host.copy("new-certs", b)
    for block in (trust, present):
        reloading(reader, block, b, "peers")
    assert is_cut_off(b, hosts)
    # The old and the new authority have the same name.
    cause = (
        "is not in --peer-tls-ca" if site.program == TICKETINGD else "the certificate was rejected"
    )
    eventually(lambda: any(cause in each.log for each in hosts), "a log names the cause")


@follows(LOCKING_OUT)
def test_one_client_is_locked_out_and_the_other_stays(site: Site, reader: Reader) -> None:
    client_host, server = site.client_host, site.single()
    make, admit, lock_out = reader.blocks(LOCKING_OUT)
    reader.run(make, client_host)

    def become(name: str) -> None:
        client_host.variables["TICKETING_CLIENT_CERT_FILE"] = f"{name}.pem"
        client_host.variables["TICKETING_CLIENT_KEY_FILE"] = f"{name}.key"

    for name in ("alice.pem", "bob.pem"):
        client_host.copy(name, server)
    server.set(tls_client_ca="/etc/ticketing/clients.pem")
    reader.run(admit, server)
    become("bob")
    site.take()
    reloading(reader, lock_out, server, "tls")
    client_host.run("ticketing acquire --no-wait k", 69)
    eventually(lambda: "tls_failed" in server.log, "the server logs the refusal")
    become("alice")
    site.take()


@follows("tls.md#with-openssl")
def test_certificates_from_openssl_serve_nodes_and_clients(site: Site, reader: Reader) -> None:
    reader.run(*reader.blocks("tls.md#with-openssl"), site.client_host)
    site.client_host.run("mv ca.key server.* certs; cp ca.pem certs")
    site.cluster()
    site.take()


@follows("tls.md#certificates-from-other-tools")
def test_a_renewal_without_client_authentication_is_not_loaded(site: Site, reader: Reader) -> None:
    a, _, _ = site.cluster()
    working = site.client_host.run("cat certs/server.pem")
    (block,) = reader.blocks("tls.md#with-openssl")
    # The block's first command would replace the authority.
    renew = block[block.index("openssl req -newkey") :].replace(", clientAuth", "")
    site.client_host.run(f"cd certs\n{renew}")
    for name in ("certs/server.pem", "certs/server.key"):
        site.client_host.copy(name, a)
    a.attempt(reader.blocks("tls.md#renewing-the-certificate")[1])
    eventually(lambda: re.search("reload_failed.*lacks clientAuth", a.log), "a refusal")
    assert working in site.client_host.attempt("openssl s_client -connect a.example:5227").stdout


@follows(ACCEPTED)
def test_an_intermediate_authority_is_trusted_once_it_is_marked(site: Site, reader: Reader) -> None:
    client_host, server = site.client_host, site.single()
    client_host.run(INTERMEDIATE)
    client_host.variables["TICKETING_CLIENT_CERT_FILE"] = "client.pem"
    client_host.variables["TICKETING_CLIENT_KEY_FILE"] = "client.key"
    server.set(tls_client_ca="/etc/ticketing/clients-ca.pem")

    def trust(name: str) -> None:
        client_host.copy(name, server)
        server.run(f"install {name} /etc/ticketing/clients-ca.pem; systemctl restart ticketing")

    trust("intermediate.pem")
    client_host.run("ticketing acquire --no-wait k", 69)
    eventually(lambda: "tls_failed" in server.log, "the server logs the refusal")
    reader.run(*reader.blocks(ACCEPTED), client_host)
    trust("clients-ca.pem")
    site.take()


@follows("tls.md#with-cert-manager")
def test_the_request_for_cert_manager_is_like_that_of_the_chart(reader: Reader) -> None:
    (block,) = reader.blocks("tls.md#with-cert-manager")
    request = yaml.safe_load(reader.use(block))
    chart = (ROOT / "deploy/helm/templates/certificate.yaml").read_text()
    for text in (
        request["apiVersion"],
        request["kind"],
        *request["spec"],
        *request["spec"]["usages"],
        *request["spec"]["privateKey"],
    ):
        assert text in chart
