"""Tests the Deploy page's step that skips the pause of a new service, and of no later start."""

import shutil
from pathlib import Path

import pytest
import yaml
from containers import (
    REFERENCE,
    TICKETINGD,
    Container,
    image_command,
    image_environment,
    loopback_addresses,
    running,
)
from form import Form, Pasted, shell, variables_in
from manifests import parse, render, variables_of

pytestmark = pytest.mark.slow
GRACE = "TICKETING_RESTART_GRACE"


def answer(client_block: str, folder: Path, key: str = "k", lease: str = "48h") -> str:
    """Ask for a key, and return the exit code and what was printed."""
    acquire = f"said=$(ticketing acquire --no-wait --lease {lease} {key} 2>&1) || code=$?"
    return shell(f'{client_block}code=0; {acquire}; echo "$code $said"', folder)


def test_only_a_long_pause_without_data_has_the_step(form: Form) -> None:
    assert "first-0" not in form.fill()
    assert "first-0" in form.fill(restart_grace="2d")
    assert "safe only if" in form.page.inner_text(".deploy-result")
    assert "first-0" not in form.fill(mode="3", grow=True)
    # Docker would restart such a container without its pause.
    assert "first" not in form.fill(mode="memory", platform="compose")
    assert "Durable server" in form.page.inner_text(".deploy-result")


@pytest.mark.parametrize(
    ("mode", "server"), [("durable", TICKETINGD), ("durable", REFERENCE), ("3", TICKETINGD)]
)
def test_the_first_command_grants_at_once(
    form: Form, mode: str, server: str, tmp_path: Path
) -> None:
    hosts = loopback_addresses(3 if mode == "3" else 1)
    form.fill(mode=mode, server=server, admin=False, restart_grace="2d")
    blocks = form.fill(**{f"host_{slot}": host for slot, host in enumerate(hosts)})
    shell(blocks["secrets"], tmp_path)

    def servers(block: str) -> list[Pasted]:
        return [
            Pasted(str(slot), host, [blocks[f"{block}-{slot}"]], {}, {}, tmp_path / f"{slot}.log")
            for slot, host in enumerate(hosts)
        ]

    with running(servers("first")):
        assert answer(blocks["client"], tmp_path).startswith("0 ")
    with running(servers("command")):
        assert answer(blocks["client"], tmp_path).startswith("75 ")
        assert "I hold orders/42" in shell(blocks["client"] + blocks["lock"], tmp_path)
    for data in tmp_path.glob("data*"):
        shutil.rmtree(data)
    with running(servers("command")):
        assert "paused grants" in answer(blocks["client"], tmp_path)


@pytest.mark.parametrize(("longest", "too_long"), [("10m", "11m"), ("2d", "49h")])
def test_in_memory_the_first_start_grants_no_lease_that_outlasts_the_next_pause(
    form: Form, longest: str, too_long: str, tmp_path: Path
) -> None:
    (host,) = loopback_addresses(1)
    blocks = form.fill(mode="memory", restart_grace=longest, host_0=host)
    shell(blocks["secrets"], tmp_path)
    with running([Pasted("0", host, [blocks["first-0"]], {}, {}, tmp_path / "0.log")]):
        assert answer(blocks["client"], tmp_path, lease=longest).startswith("0 ")
        assert answer(blocks["client"], tmp_path, "other", too_long).startswith("64 ")
    with running([Pasted("0", host, [blocks["command-0"]], {}, {}, tmp_path / "0.log")]):
        assert "paused grants" in answer(blocks["client"], tmp_path, lease=longest)


@pytest.mark.skipif(shutil.which("docker-compose") is None, reason="docker-compose is missing")
@pytest.mark.parametrize("image", [TICKETINGD, REFERENCE])
def test_compose_grants_at_once_and_ends_with_the_pause_set(
    form: Form, image: str, tmp_path: Path
) -> None:
    blocks = form.fill(platform="compose", server=image, tls=False, restart_grace="2d")
    (tmp_path / "compose.yaml").write_text(blocks["compose-0"])
    stand_ins = """
        sudo() { :; }
        docker() { docker-compose $(echo "$*" | sed 's/^compose//; s/ up .*//') config; echo ---; }
    """
    first, later, _ = yaml.safe_load_all(shell(stand_ins + blocks["first"], tmp_path))
    assert (first["name"], first["volumes"]) == (later["name"], later["volumes"])
    (address,) = loopback_addresses(1)
    replaced = {"/etc/ticketing": str(tmp_path / "secrets"), "/var/lib/ticketing": str(tmp_path)}
    client = blocks["client"].replace("127.0.0.1", address)

    def container(file: dict) -> Container:
        environment = image_environment(image) | file["services"]["ticketing"]["environment"]
        return Container(
            "0", address, image_command(image), environment, replaced, tmp_path / "log"
        )

    shell(blocks["secrets"], tmp_path)
    with running([container(first)]):
        pass
    with running([container(later)]):
        assert answer(client, tmp_path).startswith("0 ")
        assert "I hold orders/42" in shell(client + blocks["lock"], tmp_path)
    shutil.rmtree(tmp_path / "data")
    with running([container(later)]):
        assert "paused grants" in answer(client, tmp_path)


@pytest.mark.parametrize("restart_code", [0, 1])
def test_systemd_starts_once_without_the_pause(
    form: Form, restart_code: int, tmp_path: Path
) -> None:
    blocks = form.fill(platform="systemd", restart_grace="2 d")
    (tmp_path / "ticketing.env").write_text(blocks["environment-0"])
    stand_ins = f"""
        set +e
        install() {{ [ "$4" != ticketing.env ] || cp "$4" "$5"; }}
        systemctl() {{ [ $1 != restart ] || {{ cp installed started; return {restart_code}; }}; }}
    """
    shell(stand_ins + blocks["first"].replace("/etc/ticketing/environment", "installed"), tmp_path)
    started, installed = ((tmp_path / name).read_text() for name in ("started", "installed"))
    assert installed == blocks["environment-0"]
    assert variables_in(started, tmp_path) == {**variables_in(installed, tmp_path), GRACE: "0"}


def test_helm_installs_without_the_pause_and_then_sets_it(form: Form, tmp_path: Path) -> None:
    blocks = form.fill(mode="3", platform="helm", restart_grace="2d")
    (values := tmp_path / "values.yaml").write_text(blocks["values"])
    printed = shell('kubectl() { :; }; helm() { echo "$*"; }\n' + blocks["first"], tmp_path)
    graces = {}
    for line in printed.splitlines():
        verb, _, _, *options = line.replace("values.yaml", str(values)).split()
        assert "--wait" in options
        graces[verb] = variables_of(parse(render("ticketing", "ticketing", *options)))[GRACE]
    assert list(graces.items()) == [("install", "0s"), ("upgrade", "2d")]
