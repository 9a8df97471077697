"""Tests the Deploy page in a browser: what it shows starts real servers and passes the linters."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import ticketing.sync
import yaml
from containers import (
    DEPLOY,
    IMAGES,
    REFERENCE,
    SOCKETS,
    TICKETINGD,
    Container,
    expect_tickets_to_survive_swaps,
    image_command,
    image_environment,
    local_program,
    loopback_addresses,
    running,
)
from form import Form, Pasted, lock_with, shell, variables_in
from manifests import CHART, helm, nodes_of, of_kind, parse, render
from ticketing_server.settings.table import BY_NAME, SETTINGS
from ticketing_server.testing import free_ports

from tools.generate import deploy_page

pytestmark = pytest.mark.slow
axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")

SIZES = {"memory": 1, "durable": 1, "3": 3, "5": 5}
PROGRAMS = {"memory": TICKETINGD, "durable": REFERENCE, "3": TICKETINGD, "5": REFERENCE}
"""The server for each mode. The tests that choose neither get a durable ticketingd."""
AWKWARD = """it's "a" $(touch made) `touch made` $HOME %n \\ <img src=x> é*"""
HOSTS = [f"{letter}.example" for letter in "abcde"]


@pytest.fixture
def program(form: Form, mode: str) -> str:
    """The mode's server, which is chosen in the form."""
    form.fill(server=PROGRAMS[mode])
    return PROGRAMS[mode]


def hosts_of(mode: str, hosts: list[str]) -> dict[str, str]:
    return {f"host_{slot}": hosts[slot] for slot in range(SIZES[mode])} | {"restart_grace": "0"}


def lint(program: str, *words: str | Path) -> str:
    if shutil.which(program) is None:
        pytest.skip(f"{program} is missing, which `./nox -s toolchains` installs")
    done = subprocess.run([program, *words], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


@pytest.mark.parametrize("mode", SIZES)
def test_the_command_and_the_environment_file_start_servers(
    form: Form, mode: str, program: str, tmp_path: Path
) -> None:
    hosts = loopback_addresses(SIZES[mode])
    form.fill(mode=mode, folder=f"s {AWKWARD}", max_lease="1 h 30 min", **hosts_of(mode, hosts))
    if mode != "memory":
        ports = {f"admin_{slot}": str(port) for slot, port in enumerate(free_ports(len(hosts)))}
        form.fill(data=f"d {AWKWARD}", **ports)
    blocks = form.fill()
    shell(blocks["secrets"], tmp_path)
    secret = (tmp_path / f"s {AWKWARD}" / "secret").read_text().strip()
    for is_file in (False, True):
        servers = []
        for slot, host in enumerate(hosts):
            name = f"node{slot}.env" if len(hosts) > 1 else "ticketing.env"
            (tmp_path / name).write_text(blocks[f"environment-{slot}"])
            script = blocks[f"start-{slot}" if is_file else f"command-{slot}"]
            servers.append(Pasted(str(slot), host, [script], {}, {}, tmp_path / f"{slot}.log"))
        with running(servers):
            lock_with(blocks["client"], tmp_path)
            if not is_file:
                assert list(blocks)[-1] == "check"
                shell(blocks["client"] + blocks["check"], tmp_path)
                assert servers[0].status("/") == (404 if mode == "memory" else 200), "the console"
    assert blocks["url"] == "ticketings://" + ",".join(f"{host}:5225" for host in hosts)
    assert f"{program} \\\n" in blocks["command-0"]
    assert len(secret) == (64 if program == TICKETINGD else 43)
    assert not (tmp_path / "made").exists()
    assert (tmp_path / f"d {AWKWARD}" / "identity").exists() == (mode != "memory")


@pytest.mark.parametrize("mode", SIZES)
def test_systemd_accepts_the_unit_and_the_server_its_settings(
    form: Form, mode: str, program: str, tmp_path: Path
) -> None:
    form.fill(mode=mode, platform="systemd", client_ca=True, **hosts_of(mode, HOSTS))
    blocks = form.fill(**({} if mode == "memory" else {"data": f"/srv/{AWKWARD}"}))
    unit = tmp_path / "ticketing.service"
    # The linter checks that the program exists.
    packaged = (DEPLOY / "package/ticketing.service").read_text() if program == TICKETINGD else ""
    unit.write_text(re.sub(rf"/usr/\S*bin/{program}\b", sys.executable, packaged + blocks["unit"]))
    assert lint("systemd-analyze", "verify", unit) == ""
    assert "\nMemoryMax=1024M\n" in blocks["unit"]
    shell(blocks["secrets"].replace("/opt/ticketing/", "venv/"), tmp_path)
    assert ("dpkg --install" in blocks.get("install-root", "")) == (program == TICKETINGD)
    assert ("/opt/ticketing/bin/ticketing-admin" in blocks["install"]) == (program == REFERENCE)
    (tmp_path / "start.sh").write_text(blocks["start"])
    lint("sh", "-n", tmp_path / "start.sh")
    text = blocks[f"environment-{SIZES[mode] - 1}"]
    variables = variables_in(text, tmp_path)
    for path in variables.values():
        assert "/etc/" not in path or path.replace("/etc/ticketing", "secrets") in blocks["start"]
    (tmp_path / AWKWARD).mkdir()
    # --check binds the ports, and a parallel test may be using the default ones.
    ports = dict(zip(("5225", "5227", "5228"), free_ports(3), strict=True))
    text = re.sub(r"(?<=:)522\d\b", lambda found: str(ports[found[0]]), text)
    text = text.replace(SOCKETS, str(tmp_path))
    (tmp_path / "local.env").write_text(
        text.replace("/etc/ticketing", "secrets").replace("/srv", ".")
    )
    shell(f"set -a; . ./local.env; {program} --check", tmp_path)
    if mode != "memory":
        assert variables["TICKETING_DATA_DIR"].startswith(f"/srv/{AWKWARD}")
        # At this level, systemd prints the unit as it has read it.
        dump = shell("SYSTEMD_LOG_LEVEL=debug systemd-analyze verify ./*.service 2>&1", tmp_path)
        assert f"ReadWritePaths: /srv/{AWKWARD}\n" in dump


@pytest.mark.parametrize(
    ("mode", "is_local"), [("memory", True), ("durable", False), ("3", False), ("5", True)]
)
def test_compose_accepts_the_file(
    form: Form, mode: str, program: str, is_local: bool, tmp_path: Path
) -> None:
    hosts = hosts_of(mode, ["localhost"] * 5 if is_local else HOSTS)
    blocks = form.fill(mode=mode, platform="compose", folder=f"/srv/{AWKWARD}", **hosts)
    files = [text for name, text in blocks.items() if name.startswith("compose-")]
    assert len(files) == (1 if is_local else SIZES[mode])
    (file := tmp_path / "compose.yaml").write_text(files[-1])
    model = json.loads(lint("docker-compose", "--file", file, "config", "--format=json"))
    assert len(model["services"]) == (SIZES[mode] if is_local else 1)
    for service in model["services"].values():
        # Compose prints a file that it can read again, so it doubles each literal $.
        assert service["volumes"][0]["source"] == f"/srv/{AWKWARD}".replace("$", "$$")
        assert {port.get("host_ip") for port in service["ports"]} == {
            "127.0.0.1" if is_local else None
        }
        assert service["read_only"]
        assert service["image"].startswith(f"{program}:")
        assert (service["environment"]["TICKETING_DATA_DIR"] == "off") == (mode == "memory")
        assert service["pull_policy"] == "never"
        assert int(service["mem_limit"]) == 1 << 30
        assert service["environment"]["TICKETING_MAX_MEMORY"] == "1GiB"


def test_the_compose_files_of_three_machines_form_a_cluster_of_either_image(
    form: Form, tmp_path: Path
) -> None:
    addresses = loopback_addresses(3)
    hosts = hosts_of("3", HOSTS)
    form.fill(mode="3", platform="compose", tls=False, admin=False, **hosts)
    blocks = form.fill(allow_plaintext=True)
    shell(blocks["secrets"], tmp_path)

    def node(slot: int, image: str) -> Container:
        (service,) = yaml.safe_load(form.fill(server=image)[f"compose-{slot}"])["services"].values()
        assert service["ports"] == ["5225:5225", "5227:5227", "5228:5228"]
        (volume := tmp_path / str(slot)).mkdir(exist_ok=True)
        replaced = dict(zip(HOSTS, addresses, strict=False))
        replaced |= {"/etc/ticketing": str(tmp_path / "secrets"), "/var/lib/ticketing": str(volume)}
        environment = image_environment(image) | service["environment"]
        command, log = image_command(image), tmp_path / f"{slot}.log"
        return Container(str(slot), addresses[slot], command, environment, replaced, log)

    secret = (tmp_path / "secrets/secret").read_text().strip()
    expect_tickets_to_survive_swaps(lambda image: [node(slot, image) for slot in range(3)], secret)


def test_only_an_image_that_the_user_names_is_pushed_or_pulled(form: Form) -> None:
    form.fill(server=REFERENCE)
    for image in ("", "registry.example/locks"):
        compose = form.fill(mode="3", platform="compose", image=image, grow=True)
        chart = form.fill(grow=False, platform="helm")
        assert ("pull_policy" in compose["compose-0"]) == (not image)
        assert ("--pull never" in compose["grow"]) == (not image)
        assert ("pullPolicy" in chart["values"]) == (not image)
        assert ("docker push" in chart["image"]) == bool(image)


@pytest.mark.parametrize(("mode", "is_external"), [("3", False), ("5", True)])
def test_helm_accepts_the_values(
    form: Form, mode: str, program: str, is_external: bool, tmp_path: Path
) -> None:
    form.fill(mode=mode, platform="helm", namespace="123", client_ca=True, external=is_external)
    hosts = hosts_of(mode, [*HOSTS[:4], "2001:DB8::1"]) if is_external else {}
    form.fill(image="registry.example:5000/locks", max_waiters="1_000", **hosts)
    blocks = form.fill(restart_grace="45s", max_memory="1.5 gib")
    if is_external:
        blocks = form.fill(teams="billing")
    (values := tmp_path / "values.yaml").write_text(blocks["values"])
    done = helm("lint", "--strict", str(CHART), "--values", str(values))
    assert done.returncode == 0, done.stdout
    documents = parse(render("ticketing", "123", "--values", str(values)))
    # Lay out each Kubernetes secret as the page's kubectl commands describe it.
    stand_ins = """
        kubectl() {
            [ "$1" = --namespace ] || return 0
            name=$6; shift 6; mkdir $name
            while [ $# -gt 0 ]; do cp "${2#*=}" "$name/${2%%=*}"; shift 2; done
        }
        helm() { test -f "$7"; }
    """
    shell(blocks["secrets"] + stand_ins + blocks["start"], tmp_path)
    secrets = {name: tmp_path / name for name in ("ticketing-secrets", "ticketing-tls")}
    node = nodes_of(documents, loopback_addresses(SIZES[mode]), secrets, tmp_path, program)[-1]
    assert node.environment["TICKETING_MAX_WAITERS"] == "1_000"
    assert node.environment["TICKETING_RESTART_GRACE"] == "45s"
    assert node.environment["TICKETING_MAX_MEMORY"] == "1536Mi"
    assert ("TICKETING_ACCESS_FILE" in node.environment) == is_external
    assert f"/deploy/{IMAGES[program]} " in blocks["image"]
    subprocess.run([local_program(program), "--check"], env=node.variables(), check=True)
    (nodes,) = of_kind("StatefulSet", documents)
    advertised = re.findall(r":5227/([^,']+)", str(nodes))
    assert len(advertised) == SIZES[mode]
    assert blocks["url"].endswith("://" + ",".join(advertised))
    assert blocks["url"].endswith("[2001:db8::1]:5225" if is_external else "-nodes.123.svc:5225")
    shown = shell("openssl x509 -in ticketing-tls/tls.crt -noout -ext subjectAltName", tmp_path)
    certified = set(re.findall(r"DNS:([\w.-]+)", shown))
    assert is_external or {it.removesuffix(":5225") for it in advertised} < certified
    assert "ticketing.123.svc" in certified


@pytest.mark.parametrize(
    ("memory", "volume"), [("256MiB", "2Gi"), ("1.1GiB", "3Gi"), ("8GiB", "16Gi"), ("", "5Gi")]
)
def test_helm_gets_volumes_that_suit_the_memory(
    form: Form, memory: str, volume: str, tmp_path: Path
) -> None:
    blocks = form.fill(mode="3", platform="helm", max_memory=memory)
    (values := tmp_path / "values.yaml").write_text(blocks["values"])
    documents = parse(render("ticketing", "ticketing", "--values", str(values)))
    (nodes,) = of_kind("StatefulSet", documents)
    (claim,) = nodes["spec"]["volumeClaimTemplates"]
    assert claim["spec"]["resources"]["requests"]["storage"] == volume


@pytest.mark.usefixtures("program")
@pytest.mark.parametrize("mode", ["memory", "durable"])
def test_each_team_gets_a_secret_for_its_own_keys(form: Form, mode: str, tmp_path: Path) -> None:
    form.fill(mode=mode)
    for names in ("default", "a, a", "$(x)", "a" * 33):
        assert form.fill(teams=names) == {}
        assert form.problem("teams")
    (host,) = loopback_addresses(1)
    folder = f"s {AWKWARD}"
    if mode != "memory":
        form.fill(admin=False)
    blocks = form.fill(teams="billing, shop", tls=False, folder=folder, **hosts_of(mode, [host]))
    shell(blocks["secrets"], tmp_path)
    with running([Pasted("0", host, [blocks["command-0"]], {}, {}, tmp_path / "0.log")]):
        lock_with(blocks["client"], tmp_path)
        secret = (tmp_path / folder / "team-billing").read_text().strip()
        with ticketing.sync.connect(blocks["url"], secret=secret) as client:
            client.acquire("billing/1").release()
            with pytest.raises(ticketing.AuthError, match="billing/"):
                client.acquire("shop/1")


def test_with_teams_a_local_process_needs_a_secret_for_status_and_administration(
    form: Form, tmp_path: Path
) -> None:
    (host,), (port,) = loopback_addresses(1), free_ports(1)
    blocks = form.fill(teams="billing", tls=False, host_0=host, admin_0=str(port))
    shell(blocks["secrets"], tmp_path)
    server = Pasted("0", host, [blocks["command-0"]], {}, {}, tmp_path / "0.log")
    with running([server]):
        token = (tmp_path / "secrets/console-token").read_text().strip()
        assert server.status("/status") == 401
        assert server.status("/status", {"Authorization": f"Bearer {token}"}) == 200
        status = f"TICKETING_ADMIN_ADDRESS=127.0.0.1:{port} ticketing-admin status"
        shell(f"TICKETING_ADMIN_SECRET_FILE=secrets/admin-secret {status}", tmp_path)
        assert "secret" in shell(f"! {status} 2>&1", tmp_path)


def test_ticketingd_gets_only_settings_that_it_has(form: Form, tmp_path: Path) -> None:
    form.fill(server=REFERENCE, failover_grace="9s", max_waiters="7")
    form.page.select_option("[name=loop]", "asyncio")
    assert "--loop asyncio" in form.fill()["command-0"]
    command = form.fill(server=TICKETINGD)["command-0"]
    assert ("--loop" in command, "--failover-grace 9s" in command) == (False, True)
    variables = variables_in(form.fill(mode="memory")["environment-0"], tmp_path)
    assert variables["TICKETING_MAX_WAITERS"] == "7"
    assert "TICKETING_FAILOVER_GRACE" not in variables
    assert form.page.is_hidden("[name=failover-grace]")


def test_bad_input_is_refused_beside_its_field(form: Form) -> None:
    names = [
        "$(id)",
        "<img src=x>",
        "a'b",
        'a"b',
        "a:b",
        "-a",
        "a..b",
        "1.2.3.256",
    ]
    refused = {
        "host-0": [*names, "0.0.0.0", "[::]", "unix", "localhost"],
        "client-1": ["0", "80", "65536", "1e4", "5227"],
        "data": ["data", "~/data", "/home/me", "/srv/../tmp", "/", "/a #b", "/a\u2028b"],
        "max-lease": ["30", "0", "$(id)"],
        "max-memory": ["512", "255MiB", "1 gig", "999999999999999T"],
    }
    good = form.fill(mode="3", platform="systemd", **hosts_of("3", HOSTS))
    for name, texts in refused.items():
        before = form.page.input_value(f"[name={name}]")
        for text in texts:
            assert form.fill(**{name: text}) == {}, text
            assert form.problem(name), text
        assert form.fill(**{name: before}) == good
    assert form.fill(mode="durable", platform="helm") == {}
    assert "three or five" in form.problem("platform")


def test_the_form_accepts_the_values_that_the_server_accepts(form: Form) -> None:
    lines = (DEPLOY.parent / "spec/durations.txt").read_text().splitlines()
    texts = [line.partition("\t")[2][1:-1].strip() for line in lines if "\t" in line]
    fields = [field for setting in SETTINGS if (field := deploy_page.field_of(setting))]
    numbers = {setting.name for setting in SETTINGS if setting.limit and not setting.several}
    assert numbers <= {field["name"] for field in fields}
    edges = {field.get(edge, 0) for field in fields for edge in ("low", "high")}
    texts += [
        f"{edge + more}{unit}" for edge in edges for more in (-1, 0, 1) for unit in ("", "ms")
    ]
    texts += [
        "1_000",
        "_",
        "1e3",
        "0x10",
        "\u0661",
        "json",
        "auto",
        "1Gi",
        "1.5 GB",
        "512m",
        "1i",
        "1,5G",
    ]
    check = (
        "(texts) => SERVER.settings.map((s) => [s.name, texts.filter((t) => !checkSetting(s, t))])"
    )

    def is_accepted(name: str, text: str) -> bool:
        try:
            BY_NAME[name].parse(text)
        except ValueError:
            return False
        return True

    assert dict(form.page.evaluate(check, texts)) == {
        field["name"]: [text for text in texts if is_accepted(field["name"], text)]
        for field in fields
    }


def test_a_button_copies_its_block(form: Form) -> None:
    blocks = form.fill(data=AWKWARD)
    form.page.get_by_role("button", name="Copy: Start command").click()
    form.page.get_by_text("Copied", exact=True).wait_for()
    assert form.page.evaluate("navigator.clipboard.readText()") == blocks["command-0"]


@pytest.mark.parametrize(("width", "scheme"), [(375, "dark"), (1440, "light")])
def test_the_page_fits_and_is_accessible(form: Form, width: int, scheme: str) -> None:
    form.page.set_viewport_size({"width": width, "height": 900})
    form.page.emulate_media(color_scheme=scheme)
    for answers in ({"mode": "3", "data": "x" * 200}, {"max_lease": "soon"}):
        form.fill(**answers)
        assert form.page.evaluate("document.documentElement.scrollWidth") <= width
        results = axe.Axe().run(form.page, options={"preload": False})
        assert results.violations_count == 0, results.generate_report()
