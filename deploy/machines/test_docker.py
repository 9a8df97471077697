"""Follows the manual's `docker` commands, and the steps at the top of the Compose files."""

import pytest
from manual import Client, blocks, choose_grace_and_token, command_in_text, steps_in

from tools.builds.environments import ROOT
from tools.machines.cache import run
from tools.machines.images import output_of_reference_image
from tools.machines.machine import Machine, eventually
from tools.machines.network import ClientHost
from tools.machines.programs import TICKETINGD_SOURCES
from tools.release.version import current


@pytest.fixture
def host(docker_host: Machine) -> Machine:
    """The machine, whose home has the parts of a clone that Docker needs."""
    names = run("git", "-C", ROOT, "ls-files", "deploy", *TICKETINGD_SOURCES).splitlines()
    docker_host.put({name: ROOT / name for name in names if (ROOT / name).exists()})
    return docker_host


def client_of(client_host: ClientHost, host: Machine, secret: str, *ports: int) -> Client:
    """Return a client that reaches the published ports, as if it ran on the host."""
    host.forward(*ports)
    url = "ticketing://" + ",".join(f"127.0.0.1:{port}" for port in ports)
    return Client(client_host, f"export TICKETING_URL={url} TICKETING_SECRET={secret}")


def test_the_manuals_container_has_a_backup_and_returns_with_docker(
    host: Machine, client_host: ClientHost
) -> None:
    (start,) = blocks("install.md#in-a-container")
    start = start.replace("docker run", "docker run --read-only")
    secret = host.run(f"{start}echo $TICKETING_SECRET").splitlines()[-1]
    client = client_of(client_host, host, secret, 5225)
    client.take("held")
    host.run("docker exec ticketing /ticketingd health")
    host.run(command_in_text(r"\(umask 077; docker exec ") + "; test -s ~/ticketing.snap")

    host.run("systemctl restart docker")
    running = "docker inspect --format '{{.State.Running}}' ticketing"
    assert host.run(running) == "true"
    client.expect_held("held")

    host.run("mkdir mounted")
    start = (
        "docker run --pull never --volume ./mounted:/var/lib/ticketing"
        f" ticketingd:{current()} --listen 127.0.0.1:5225"
    )
    assert "for the user 10001" in host.run(start, code=4)
    host.run(f"chown 10001 mounted; {start.replace('run', 'run --detach', 1)}")
    eventually(lambda: not host.attempt("test -s mounted/data/identity").returncode, "it starts")


def test_compose_restores_a_backup_with_only_its_image(
    host: Machine, client_host: ClientHost
) -> None:
    start, backup, restore = steps_in("compose.yaml")
    host.run(f"cd deploy; {start}")
    secret = host.run("sed -n 's/^TICKETING_SECRET=//p' deploy/.env")
    client = client_of(client_host, host, secret, 5225)
    token = client.take("first")
    assert host.run(f"cd deploy; {backup}stat -c %a ~/ticketing.snap").endswith("600")
    assert "restored: 1 tickets" in host.run(f"cd deploy; {choose_grace_and_token(token)}{restore}")
    assert client.take("second") > token
    client.expect_held("first")

    (upgrade,) = blocks("upgrade.md#with-compose")
    container = "cd deploy; docker compose ps --quiet"
    old = host.run(container)
    host.run(f"""
        docker tag ticketingd:{current()} ticketingd:next
        sed -i 's/:{current()}$/:next/' deploy/compose.yaml
    """)
    assert "accepts its settings" in host.run(f"cd deploy; {upgrade}")
    assert host.run(container) != old
    client.expect_held("first")


def test_a_compose_cluster_is_recovered_and_restored_with_only_its_image(
    host: Machine, client_host: ClientHost
) -> None:
    start, backup, stop, recover, restore = steps_in("compose.cluster.yaml")
    host.run(f"cd deploy; {start}")
    secret = host.run("sed -n 's/^TICKETING_SECRET=//p' deploy/.env.cluster")
    client = client_of(client_host, host, secret, 5225, 5235, 5245)
    token = client.take("held")
    host.run(f"cd deploy; {backup}")
    shell = f"cd deploy; {backup.splitlines()[0]}\n"
    for steps, report in ((recover, "recovered: 1 tickets"), (restore, "restored: 1 tickets")):
        assert report in host.run(shell + choose_grace_and_token(token) + stop + steps)
        token, before = client.take(report.partition(":")[0]), token
        assert token > before
        client.expect_held("held")


def test_the_image_of_the_python_server_has_its_compiled_table() -> None:
    flags = ["--check", "--engine=native", "--listen=127.0.0.1:0", "--http-listen=off"]
    assert output_of_reference_image("ticketing-server", *flags) == "ticketing-server would start"
