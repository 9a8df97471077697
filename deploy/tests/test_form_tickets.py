"""Tests that nobody loses a ticket by going from one setup of the Deploy page to the next."""

import json
import shutil
from pathlib import Path

import pytest
import yaml
from containers import (
    ADMIN_SOCKET,
    REFERENCE,
    START_TIMEOUT_S,
    TICKETINGD,
    Container,
    image_command,
    image_environment,
    local_program,
    loopback_addresses,
    running,
)
from form import Form, Pasted, shell, variables_in

pytestmark = pytest.mark.slow
HOSTS = {f"host_{slot}": f"{letter}.example" for slot, letter in enumerate("abc")}


def local_hosts() -> dict[str, str]:
    return {f"host_{slot}": host for slot, host in enumerate(loopback_addresses(3))}


def pasted(blocks: dict[str, str], hosts: dict[str, str], folder: Path) -> list[Pasted]:
    """Return a server for each start command of the page."""
    return [
        Pasted(str(slot), host, [blocks[f"command-{slot}"]], {}, {}, folder / f"{slot}.log")
        for slot, host in enumerate(hosts.values())
        if f"command-{slot}" in blocks
    ]


def is_granted(blocks: dict[str, str], folder: Path, key: str = "orders/42") -> bool:
    """Try to take a key for an hour, with the page's variables for clients."""
    script = f"ticketing acquire --no-wait --conflict-exit-code 0 --lease 1h {key}"
    return bool(shell(blocks["client"] + script, folder))


@pytest.mark.parametrize(("is_checked", "server"), [(False, REFERENCE), (True, TICKETINGD)])
def test_a_key_stays_held_when_the_server_grows(
    form: Form, is_checked: bool, server: str, tmp_path: Path
) -> None:
    """The reader runs `grow` as its own page says, or checks the box and gets the command."""
    hosts = local_hosts()
    blocks = form.fill(server=server, restart_grace="0", admin=False, host_0=hosts["host_0"])
    shell(blocks["secrets"], tmp_path)
    authority = (tmp_path / "secrets/ca.pem").read_text()
    with running(pasted(blocks, hosts, tmp_path)):
        assert is_granted(blocks, tmp_path)
    blocks = form.fill(mode="3", **hosts, **({"grow": True} if is_checked else {}))
    shell(blocks["secrets"], tmp_path)
    shell(blocks["grow"] if is_checked else "ticketing-admin grow --data-dir data", tmp_path)
    with running(pasted(blocks, hosts, tmp_path)):
        assert not is_granted(blocks, tmp_path)
        assert is_granted(blocks, tmp_path, "another")
    assert (tmp_path / "secrets/ca.pem").read_text() == authority


def test_a_cluster_in_node0_node1_and_node2_is_never_started_empty(
    form: Form, tmp_path: Path
) -> None:
    hosts = local_hosts()
    nested = form.fill(mode="3", admin=False, nested=True, restart_grace="0", **hosts)
    for slot in range(3):
        assert f"--data-dir data/node{slot} " in nested[f"command-{slot}"]
    shell(nested["secrets"], tmp_path)
    with running(pasted(nested, hosts, tmp_path)):
        assert is_granted(nested, tmp_path)

    # The reader comes back and overlooks the box. Without node 0, no new cluster can form.
    first, *others = pasted(form.fill(nested=False), hosts, tmp_path)
    with running(others, ready="/healthz"):
        first.start()
        try:
            assert first.process.wait(START_TIMEOUT_S) == 4
        finally:
            first.stop()
    assert "node0" in first.log.read_text()

    with running(pasted(nested, hosts, tmp_path)):
        assert not is_granted(nested, tmp_path)


def test_with_systemd_node_0_has_the_directory_of_the_server(form: Form, tmp_path: Path) -> None:
    def directory(blocks: dict[str, str], slot: int) -> str:
        return variables_in(blocks[f"environment-{slot}"], tmp_path)["TICKETING_DATA_DIR"]

    durable = directory(form.fill(platform="systemd"), 0)
    assert directory(form.fill(mode="3", **HOSTS), 0) == durable
    assert directory(form.fill(nested=True), 1) == f"{durable}/node1"
    blocks = form.fill(grow=True)
    assert directory(blocks, 0) == durable
    assert blocks["grow"].endswith(f"ticketingd admin grow --slots 3 --data-dir {durable}\n")


@pytest.mark.skipif(shutil.which("docker-compose") is None, reason="docker-compose is missing")
@pytest.mark.parametrize("is_local", [True, False])
def test_with_compose_node_0_has_the_volume_of_the_server(
    form: Form, is_local: bool, tmp_path: Path
) -> None:
    def volume(blocks: dict[str, str], service: str) -> str:
        (tmp_path / "compose.yaml").write_text(blocks["compose-0"])
        return json.loads(shell("docker-compose config --format=json", tmp_path))["volumes"][
            service
        ]["name"]

    def starts(blocks: dict[str, str], *volumes: str) -> bool:
        """Run the start commands with a stand-in for Docker, which has these volumes."""
        stand_ins = f"""
            sudo() {{ :; }}
            docker() {{
                if [ $1 = volume ]; then printf '%s\\n' {" ".join(volumes)}; else echo started; fi
            }}
        """
        return shell(f"{stand_ins}({blocks['start']}) || :", tmp_path) == "started\n"

    durable = volume(form.fill(platform="compose"), "ticketing")
    blocks = form.fill(mode="3", **({} if is_local else HOSTS))
    assert starts(blocks, "unrelated")
    assert starts(blocks, durable, volume(blocks, "node0"))
    assert not starts(blocks, durable)

    blocks = form.fill(grow=True)
    assert volume(blocks, "node0") == durable
    assert starts(blocks, durable)
    (mount,) = yaml.safe_load(blocks["compose-0"])["services"]["node0"]["volumes"][1:]
    assert f"--volume {mount.replace('node0', durable)} " in blocks["grow"]
    assert blocks["grow"].endswith(f"--data-dir {image_environment()['TICKETING_DATA_DIR']}\n")


def test_with_compose_one_image_backs_up_and_restores(form: Form, tmp_path: Path) -> None:
    blocks = form.fill(platform="compose", tls=False, restart_grace="0")
    file = yaml.safe_load(blocks["compose-0"])
    ((name, service),) = file["services"].items()
    (address,) = loopback_addresses(1)
    folders = {"/etc/ticketing": "secrets", "/var/lib/ticketing": ".", "/var/backups": "backups"}
    replaced = {path: str(tmp_path / local) for path, local in folders.items()}
    environment = image_environment(TICKETINGD) | service["environment"]
    replaced["127.0.0.1"] = address
    server = Container(
        name, address, image_command(TICKETINGD), environment, replaced, tmp_path / "log"
    )

    def paste(block: str, typed: str = "") -> None:
        """Run what Docker would run in the container."""
        assert f" --volumes-from {file['name']}-{name}-1 " in blocks[block]
        program, image = local_program(TICKETINGD), service["image"]
        assert blocks["image"].count("docker build") == 1
        stand_ins = f"""
            export TICKETING_ADMIN_ADDRESS={server.translate(ADMIN_SOCKET)}
            sudo() {{ mkdir -p "$7"; }}
            docker() {{ until [ $1 = {image} ]; do shift; done; shift; {program} "$@"; }}
        """
        shell(stand_ins + server.translate(blocks[block]) + typed, tmp_path)

    shell(blocks["secrets"], tmp_path)
    blocks["client"] = server.translate(blocks["client"])
    with running([server]):
        assert is_granted(blocks, tmp_path)
        paste("backup")
    shutil.rmtree(tmp_path / "data")
    restore = "restore --snapshot backups/ticketing/*.snap --data-dir data --restart-grace 0s"
    paste("admin", f"admin {restore}")
    with running([server]):
        assert not is_granted(blocks, tmp_path)
        assert is_granted(blocks, tmp_path, "another")


def test_nodes_on_one_machine_never_get_folders_inside_each_other(form: Form) -> None:
    form.fill(mode="3")
    for path in (".", "./", "..", "a/.", "/"):
        assert form.fill(data=path) == {}, path
        assert form.problem("data")
    assert "--data-dir a/b-2 " in form.fill(data="a/b/")["command-2"]


@pytest.mark.parametrize("mode", ["durable", "3"])
def test_the_page_asks_for_a_pause_for_an_empty_directory(
    form: Form, mode: str, tmp_path: Path
) -> None:
    hosts = local_hosts() if mode == "3" else {"host_0": loopback_addresses(1)[0]}
    assert "--restart-grace 30s\n" in form.fill(mode=mode)["command-0"]
    blocks = form.fill(admin=False, restart_grace="1h", **hosts)
    shell(blocks["secrets"], tmp_path)
    with running(pasted(blocks, hosts, tmp_path)):
        printed = shell(blocks["client"] + "! ticketing acquire --no-wait k 2>&1", tmp_path)
    assert "paused grants" in printed


@pytest.mark.parametrize("mode", ["memory", "durable"])
def test_the_server_accepts_a_longest_lease_above_a_day(
    form: Form, mode: str, tmp_path: Path
) -> None:
    hosts = {"host_0": loopback_addresses(1)[0]}
    form.fill(admin=False)
    blocks = form.fill(mode=mode, restart_grace="2d", **hosts)
    shell(blocks["secrets"], tmp_path)
    acquire = "! ticketing acquire --no-wait --lease 48h k 2>&1"
    with running(pasted(blocks, hosts, tmp_path)):
        assert "paused grants" in shell(blocks["client"] + acquire, tmp_path)


def test_only_a_longer_lease_raises_the_default_limit(form: Form) -> None:
    assert "--max-lease" not in form.fill(restart_grace="24h")["command-0"]
    assert "TICKETING_MAX_LEASE=25h\n" in form.fill(restart_grace="25h")["environment-0"]
    assert form.page.get_attribute("[name=max-lease]", "placeholder") == "25h"
    values = yaml.safe_load(form.fill(mode="3", platform="helm")["values"])
    assert values["settings"]["TICKETING_MAX_LEASE"] == "25h"
    assert "--max-lease 3d" in form.fill(platform="command", max_lease="3d")["command-0"]
