"""Tests that the Deploy page's setups are safe, and that plain text is its reader's own choice."""

import re
from pathlib import Path

import pytest
import yaml
from containers import (
    ADMIN_SOCKET,
    TICKETINGD,
    WRITABLE,
    Container,
    image_environment,
    loopback_addresses,
    running,
)
from form import Form, Pasted, shell, variables_in
from manifests import parse, render, variables_of

pytestmark = pytest.mark.slow
HOSTS = {f"host_{slot}": f"{letter}.example" for slot, letter in enumerate("abc")}
PLAINTEXT = "TICKETING_ALLOW_PLAINTEXT"


def first_server(blocks: dict[str, str], folder: Path) -> Container:
    """Make the secrets, and return the first server of a setup for any platform but Helm."""
    shell(blocks["secrets"], folder)
    if "compose-0" in blocks:
        service, *_ = yaml.safe_load(blocks["compose-0"])["services"].values()
        variables = image_environment(TICKETINGD) | service["environment"]
    else:
        variables = dict(variables_in(blocks["environment-0"], folder))
    secrets, data = str(folder / "secrets"), str(folder / "data")
    folders = {"/etc/ticketing": secrets, "secrets": secrets, WRITABLE: str(folder), "data": data}
    folders[f"{WRITABLE}/data"] = data
    return Container("0", "", [TICKETINGD], variables, folders, folder / "log")


@pytest.mark.parametrize("platform", ["command", "systemd", "compose"])
@pytest.mark.parametrize("mode", ["memory", "3"])
def test_plain_text_between_machines_needs_its_own_box(
    form: Form, mode: str, platform: str, tmp_path: Path
) -> None:
    hosts = HOSTS if mode == "3" else {"host_0": "a.example"}
    server = first_server(form.fill(mode=mode, platform=platform, **hosts), tmp_path)
    assert PLAINTEXT not in server.environment
    assert server.refusal() == ""
    assert form.fill(tls=False) == {}
    assert form.problem("allow-plaintext")
    server = first_server(form.fill(allow_plaintext=True), tmp_path)
    assert server.environment[PLAINTEXT] == "on"
    assert server.refusal() == ""


def test_the_chart_gets_tls_or_the_choice_of_plain_text(form: Form, tmp_path: Path) -> None:
    def variables(blocks: dict[str, str]) -> dict[str, str]:
        (values := tmp_path / "values.yaml").write_text(blocks["values"])
        return variables_of(parse(render("ticketing", "ticketing", "--values", str(values))))

    with_tls = variables(form.fill(mode="3", platform="helm"))
    assert ("TICKETING_TLS_CERT" in with_tls, PLAINTEXT in with_tls) == (True, False)
    assert with_tls["TICKETING_ADMIN_LISTEN"] == ADMIN_SOCKET
    assert form.fill(tls=False) == {}
    without = variables(form.fill(allow_plaintext=True, admin=False))
    assert ("TICKETING_TLS_CERT" in without, without[PLAINTEXT]) == (False, "on")
    assert without["TICKETING_ADMIN_LISTEN"] == "off"


def test_on_one_machine_only_containers_allow_plain_text(form: Form, tmp_path: Path) -> None:
    form.fill(host_0="a.example", tls=False, allow_plaintext=True)
    assert "plaintext" not in form.fill(host_0="")["command-0"]
    assert form.page.is_hidden("[name=allow-plaintext]")
    blocks = form.fill(mode="3", platform="compose")
    assert first_server(blocks, tmp_path).refusal() == ""
    assert blocks["compose-0"].startswith("# The ports are published only on loopback addresses")
    services = yaml.safe_load(blocks["compose-0"])["services"].values()
    assert {port.split(":")[0] for each in services for port in each["ports"]} == {"127.0.0.1"}


@pytest.mark.parametrize("platform", ["systemd", "compose"])
def test_services_have_an_admin_socket_and_name_memory_mode(
    form: Form, platform: str, tmp_path: Path
) -> None:
    def variable(name: str, **answers: str | bool) -> str:
        return first_server(form.fill(**answers), tmp_path).environment.get(name, "off")

    assert variable("TICKETING_ADMIN_LISTEN", platform=platform) == ADMIN_SOCKET
    assert form.page.is_hidden("[name=admin-0]")
    assert variable("TICKETING_ADMIN_LISTEN", admin=False) == "off"
    assert (
        first_server(form.fill(mode="memory"), tmp_path).environment["TICKETING_DATA_DIR"] == "off"
    )


def test_the_console_on_this_machine_opens_with_its_token(form: Form, tmp_path: Path) -> None:
    (host,) = loopback_addresses(1)
    blocks = form.fill(host_0=host, admin=False)
    shell(blocks["secrets"], tmp_path)
    token = shell(blocks["token"], tmp_path).strip()
    server = Pasted("0", host, [blocks["command-0"]], {}, {}, tmp_path / "0.log")
    with running([server]):
        assert server.status("/status") == 401
        assert server.status("/status", {"Authorization": f"Bearer {token}"}) == 200


def test_the_console_of_another_machine_is_reached_through_a_tunnel(form: Form) -> None:
    blocks = form.fill(mode="3", platform="systemd", http_1="8000", **HOSTS)
    assert blocks["tunnel-1"] == "ssh -N -L 5238:127.0.0.1:8000 b.example"
    ports = [re.findall(r"-L (\d+)", blocks[f"tunnel-{slot}"])[0] for slot in range(3)]
    assert blocks["console"].split() == [f"http://127.0.0.1:{port}" for port in ports]
    # A tunnel would reach a container from the address of Docker's bridge.
    assert "http://b.example:8000/metrics\n" in form.fill(platform="compose")["console"]
    assert "http://b.example:8000\n" in form.fill(allow_plaintext=True)["console"]


def test_the_page_offers_no_first_lock_whose_lease_is_too_long(form: Form) -> None:
    assert "lock" in form.fill(mode="memory")
    assert "lock" not in form.fill(restart_grace="10s")
    assert form.page.get_attribute("[name=max-lease]", "placeholder") == "10s"
    assert "lock" in form.fill(restart_grace="0")
    assert "lock" not in form.fill(max_lease="10s")


def test_the_pause_of_memory_mode_follows_a_longer_lease(form: Form) -> None:
    form.fill(mode="memory", max_lease="5m")
    assert form.page.get_attribute("[name=restart-grace]", "placeholder") == "5m"


@pytest.mark.parametrize(
    ("mode", "longest", "limit", "problem"),
    [
        ("memory", "30s", "2d", "a key that is still held"),
        ("memory", "2d", "1h", "would refuse"),
        ("durable", "2d", "1h", "would refuse"),
        ("3", "", "10s", "would refuse"),
        ("memory", "2d", "48h", ""),
        ("memory", "", "2d", ""),
        ("memory", "0", "2d", ""),
        ("durable", "30s", "2d", ""),
    ],
)
def test_the_limit_on_leases_must_suit_the_longest_lease(
    form: Form, mode: str, longest: str, limit: str, problem: str
) -> None:
    blocks = form.fill(mode=mode, restart_grace=longest, max_lease=limit)
    assert bool(blocks) == (not problem)
    assert problem in form.problem("max-lease")


def test_a_server_on_loopback_pauses_by_default(form: Form) -> None:
    form.fill(restart_grace="")
    assert form.page.get_attribute("[name=restart-grace]", "placeholder") == "30s"
    assert "The first grant comes 30s after the start" in form.page.inner_text(".deploy-result")


@pytest.mark.parametrize("platform", ["command", "systemd", "compose"])
@pytest.mark.parametrize("mode", ["memory", "durable", "3"])
def test_every_server_is_told_where_its_tickets_are(form: Form, mode: str, platform: str) -> None:
    blocks = form.fill(mode=mode, platform=platform, **(HOSTS if mode == "3" else {}))
    starts = [text for name, text in blocks.items() if re.match(r"(command|env|compose).*-", name)]
    assert starts
    assert all(re.search(r"--data-dir \S|TICKETING_DATA_DIR(=|: )\S", text) for text in starts)


def test_a_durable_server_can_not_have_the_directory_off(form: Form) -> None:
    assert form.fill(data="off") == {}
    assert "in memory" in form.problem("data")
