"""Tests that each deployment's servers start, pass their probes and grant a lock."""

import configparser
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
import ticketing.sync
import yaml
from containers import (
    ADMIN_SOCKET,
    DEPLOY,
    IMAGES,
    REFERENCE,
    SOCKETS,
    TICKETINGD,
    WRITABLE,
    Container,
    dockerfile,
    expect_lock,
    expect_tickets_to_survive_swaps,
    image_command,
    image_environment,
    is_healthy,
    local_program,
    loopback_addresses,
    running,
)
from ticketing_server import __version__, certificates
from ticketing_server.testing import ServerProcess

from tools.builds.versions import lacks

SECRETS = {
    "TICKETING_SECRET": "what-the-clients-of-a-test-know",
    "TICKETING_CLUSTER_SECRET": "what-the-nodes-of-a-test-know",
}
SECRET = SECRETS["TICKETING_SECRET"]
NO_PAUSE = {"TICKETING_RESTART_GRACE": "0s"}
COMPOSE_FILES = ["compose.yaml", "compose.cluster.yaml"]


def composed(name: str, tmp_path: Path, image: str = REFERENCE, **chosen: str) -> list[Container]:
    """Return a Compose file's containers, with names and ports mapped to local addresses."""
    text = (DEPLOY / name).read_text()
    text = re.sub(r"\$\{(\w+):\?[^}]*\}", lambda found: SECRETS[found[1]], text)
    text = re.sub(r"\$\{(\w+):-([^}]*)\}", lambda found: chosen.get(found[1], found[2]), text)
    services = yaml.safe_load(text)["services"]
    addresses = dict(zip(services, loopback_addresses(len(services)), strict=True))
    published = {}
    for service, given in services.items():
        for port in given["ports"]:
            host, _, inside = port.rpartition(":")
            published[host] = f"{addresses[service]}:{inside}"
    found = []
    for service, given in services.items():
        (volume,) = given["volumes"]
        assert volume.partition(":")[2] == WRITABLE
        assert given["read_only"] is True
        (tmp_path / service).mkdir(exist_ok=True)
        found.append(
            Container(
                service,
                addresses[service],
                image_command(image),
                image_environment(image) | given["environment"],
                {**published, **addresses, WRITABLE: str(tmp_path / service)},
                tmp_path / f"{service}.log",
            )
        )
    return found


def test_both_images_keep_their_tickets_and_their_admin_socket_in_volumes() -> None:
    """Only volumes are writable if the root is read-only."""
    reference, daemon = dockerfile(REFERENCE), dockerfile(TICKETINGD)
    for name in ("USER", "VOLUME", "EXPOSE"):
        assert daemon[name] == reference[name]
    assert daemon["VOLUME"] == [f"{WRITABLE} {SOCKETS}"]
    (user,) = daemon["USER"]
    owner = user.partition(":")[0]
    assert int(owner) > 0
    assert f"install -d -o {owner} -g {owner} {WRITABLE}" in reference["RUN"][0]
    assert f"--from=build --chown={user} /empty {WRITABLE}" in daemon["COPY"]
    for image in IMAGES:
        assert image_environment(image)["TICKETING_DATA_DIR"] == f"{WRITABLE}/data"
        assert image_environment(image)["TICKETING_ADMIN_LISTEN"] == ADMIN_SOCKET
    assert "/" in image_environment(TICKETINGD)["PATH"].split(":")


@pytest.mark.parametrize("image", IMAGES)
def test_no_image_chooses_plain_text(image: str, tmp_path: Path) -> None:
    environment = image_environment(image) | {"TICKETING_SECRET": SECRET}
    folders = {WRITABLE: str(tmp_path)}
    server = Container(image, "", image_command(image), environment, folders, tmp_path / "log")
    assert "TICKETING_ALLOW_PLAINTEXT" in server.refusal()


@pytest.mark.parametrize("chosen", ["", *IMAGES])
@pytest.mark.parametrize("name", COMPOSE_FILES)
def test_compose_builds_ticketingd_or_the_chosen_server(
    name: str, chosen: str, tmp_path: Path
) -> None:
    if shutil.which("docker-compose") is None:
        pytest.skip("docker-compose is missing, which `./nox -s toolchains` installs")
    given = SECRETS | ({"TICKETING_PROGRAM": chosen} if chosen else {})
    (file := tmp_path / ".env").write_text("\n".join(map("=".join, given.items())))
    words = ["--env-file", file, "--file", DEPLOY / name, "config", "--format=json"]
    model = json.loads(subprocess.check_output(["docker-compose", *words]))
    image = chosen or TICKETINGD
    for each in model["services"].values():
        build = Path(each["build"]["context"], each["build"]["dockerfile"])
        assert build.samefile(DEPLOY / IMAGES[image])
        assert each.get("image") in (None, f"{image}:{__version__}")
        data = each["environment"]["TICKETING_DATA_DIR"]
        assert data == image_environment()["TICKETING_DATA_DIR"]
        # The files choose plain text, so no port may be open to other machines.
        assert {port["host_ip"] for port in each["ports"]} == {"127.0.0.1"}


def test_the_build_stage_has_every_member_of_the_rust_workspace() -> None:
    manifest = tomllib.loads((DEPLOY.parent / "server/engine/Cargo.toml").read_text())
    copied = re.findall(r"(?m)^COPY engine/(\w+) ", (DEPLOY / "Dockerfile").read_text())
    assert sorted(copied) == sorted(manifest["workspace"]["members"])


@pytest.mark.slow
def test_the_build_stage_installs_the_compiled_table(tmp_path: Path) -> None:
    """Run the stage's commands with this machine's Python and Rust, in a temporary root."""
    if reason := lacks("cargo"):
        pytest.skip(reason)
    text = (DEPLOY / "Dockerfile").read_text().replace("\\\n", " ")
    stage = text.partition(" AS build\n")[2].partition("\nFROM ")[0]
    stage = re.sub(r"(?<=[ \"])/(source|opt)\b", rf"{tmp_path}/\1", stage)
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    for name, rest in re.findall(r"^(COPY|RUN) (?!--from)(.*)", stage, re.MULTILINE):
        if name == "RUN":
            subprocess.run(["sh", "-c", rest], env=environment, check=True)
        else:
            *sources, target = rest.split()
            Path(target).mkdir(parents=True, exist_ok=True)
            for source in (DEPLOY.parent / "server" / each for each in sources):
                if source.is_dir():
                    shutil.copytree(source, target, dirs_exist_ok=True)
                else:
                    shutil.copy(source, target)
    shutil.rmtree(tmp_path / "source")
    server = ServerProcess(
        SECRET, {"TICKETING_ADMIN_SECRET": SECRET * 2}, admin_listen="127.0.0.1:0"
    )
    server.program = [str(tmp_path / "opt" / "ticketing" / "bin" / image_command()[0])]
    with server:
        expect_lock(server.url, SECRET)
        assert 'engine="native"' in server.get("/metrics")


def test_compose_builds_each_image_once() -> None:
    for path in DEPLOY.glob("compose*.yaml"):
        services = yaml.safe_load(path.read_text())["services"].values()
        names = [each["image"] for each in services if "build" in each and "image" in each]
        # Image names must be unique: services are built in parallel, and Docker may reject a second
        # image with the same name.
        assert len(names) == len(set(names)), path.name


def test_secrets_and_keys_stay_private_and_out_of_git(tmp_path: Path) -> None:
    folder = tmp_path / "deploy"
    folder.mkdir()
    shutil.copy(DEPLOY.parent / ".gitignore", tmp_path)
    files = set()
    for path in DEPLOY.glob("compose*.yaml"):
        text = path.read_text()
        first_steps = text.partition("# To run ticketing-server")[0].splitlines()
        commands = [line[4:] for line in first_steps if line.startswith("#   ")]
        create = "\n".join(line for line in commands if not line.startswith("docker "))
        subprocess.run(["bash", "-eu", "-c", f"umask 022\n{create}"], cwd=folder, check=True)
        (new,) = set(folder.iterdir()) - files
        files.add(new)
        assert new.stat().st_mode & 0o777 == 0o600
        given = {line.partition("=")[0] for line in new.read_text().splitlines()}
        assert given == set(re.findall(r"\$\{(\w+):\?", text))
    (name,) = re.findall(r"ticketingd certificates (\S+)", (DEPLOY / "kubernetes.yaml").read_text())
    (tmp_path / name).mkdir()
    (tmp_path / name / "ca.key").touch()
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    status = ["git", "status", "--porcelain", "--untracked-files=all"]
    done = subprocess.run(status, cwd=tmp_path, check=True, capture_output=True, text=True)
    assert done.stdout.split() == ["??", ".gitignore"]


@pytest.mark.parametrize("name", COMPOSE_FILES)
def test_a_backup_is_private_and_outside_the_clone(name: str, tmp_path: Path) -> None:
    (command,) = re.findall(r"(?m)^#   (.* admin snapshot .*)", (DEPLOY / name).read_text())
    (clone := tmp_path / "clone").mkdir()
    script = f"umask 022; docker() {{ :; }}; compose() {{ :; }}; HOME={tmp_path}; {command}"
    subprocess.run(["bash", "-eu", "-c", script], cwd=clone, check=True)
    assert list(clone.iterdir()) == []
    (backup,) = tmp_path.glob("*.snap")
    assert backup.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("image", IMAGES)
def test_compose_takes_a_backup_through_the_admin_socket(image: str, tmp_path: Path) -> None:
    (server,) = composed("compose.yaml", tmp_path, image)
    with running([server]):
        assert server.admin("snapshot", "-")


def test_compose_runs_one_server_whose_tickets_survive_a_swap_of_the_image(tmp_path: Path) -> None:
    for image in IMAGES:
        (server,) = composed("compose.yaml", tmp_path, image)
        assert not is_healthy(server)
        assert server.translate("127.0.0.1:5225") == f"{server.address}:5225"
    expect_tickets_to_survive_swaps(
        lambda image: composed("compose.yaml", tmp_path, image, **NO_PAUSE), SECRET
    )


def test_compose_runs_a_cluster_that_the_host_reaches(tmp_path: Path) -> None:
    nodes = composed("compose.cluster.yaml", tmp_path, TICKETINGD, **NO_PAUSE)
    assert {node.refusal() for node in nodes} == {""}
    (url,) = re.findall(r"ticketing://[\d.:,]+\d", (DEPLOY / "compose.cluster.yaml").read_text())
    assert len(nodes) == len(url.split(",")) == 3
    with running(nodes):
        assert all(map(is_healthy, nodes))
        # Clients find the leader even if they are given only one node's address.
        for endpoint in url.removeprefix("ticketing://").split(","):
            expect_lock(nodes[0].translate(f"ticketing://{endpoint}"), SECRET)


@pytest.mark.parametrize(
    ("name", "image"), [("compose.yaml", REFERENCE), ("compose.cluster.yaml", TICKETINGD)]
)
def test_compose_pauses_grants_on_new_volumes(name: str, image: str, tmp_path: Path) -> None:
    assert composed(name, tmp_path, image)[0].environment["TICKETING_RESTART_GRACE"] == "30s"
    nodes = composed(name, tmp_path, image, TICKETING_RESTART_GRACE="1h")
    url = nodes[0].translate("ticketing://127.0.0.1:5225")
    with running(nodes), ticketing.sync.connect(url, secret=SECRET) as client:
        assert client.try_acquire("orders/42") is None


def systemd_unit() -> dict[str, str]:
    unit = configparser.ConfigParser(strict=False, interpolation=None, delimiters="=")
    unit.optionxform = str  # type: ignore[assignment, method-assign]
    unit.read(DEPLOY / "systemd" / "ticketing.service")
    return dict(unit["Service"])


def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("systemd-analyze is missing, which systemd brings")
    text = (DEPLOY / "systemd" / "ticketing.service").read_text()
    # Substitute a program that exists on this machine, because systemd-analyze checks the path.
    (program,) = shlex.split(systemd_unit()["ExecStart"])
    unit = tmp_path / "ticketing.service"
    unit.write_text(text.replace(program, sys.executable))
    done = subprocess.run(["systemd-analyze", "verify", str(unit)], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


def variables(name: str) -> dict[str, str]:
    lines = (DEPLOY / "systemd" / name).read_text().splitlines()
    return dict(line.split("=", 1) for line in lines if not line.startswith("#"))


@pytest.mark.parametrize(("name", "size"), [("server.env", 1), ("node.env", 3)])
def test_systemd_runs_a_server_or_a_node(name: str, size: int, tmp_path: Path) -> None:
    """Node 0 has the unit as it is, and the others follow its instructions for ticketingd."""
    unit, given = systemd_unit(), variables(name)
    (sed,) = re.findall(r"#   (sed .*) >", (DEPLOY / "systemd/ticketing.service").read_text())
    changed = subprocess.check_output(shlex.split(sed), cwd=DEPLOY / "systemd", text=True)
    programs = [unit["ExecStart"], *re.findall(r"(?m)^ExecStart=(.*)", changed)]
    assert [Path(program).name for program in programs] == [REFERENCE, TICKETINGD]
    assert WRITABLE == f"/var/lib/{unit['StateDirectory']}" == given["TICKETING_DATA_DIR"]
    given["TICKETING_RESTART_GRACE"] = "1ms"
    addresses = loopback_addresses(size)
    configuration = tmp_path / "etc"
    certificates.run([str(configuration), "--host", ",".join(addresses)])
    (configuration / "secret").write_text(SECRET)
    (configuration / "cluster-secret").write_text(SECRETS["TICKETING_CLUSTER_SECRET"])
    for file in ("admin-secret", "console-token"):
        (configuration / file).write_text(f"the-{file}-of-a-test")
    names = re.findall(r"([\w.]+):5225", given.get("TICKETING_CLUSTER", ""))
    hosts = dict(zip(names, addresses, strict=False))
    nodes = [
        Container(
            str(slot),
            address,
            [programs[slot > 0]],
            given | ({"TICKETING_SLOT": str(slot)} if size > 1 else {}),
            {
                **hosts,
                "127.0.0.1": address,
                "/etc/ticketing": str(configuration),
                f"/run/{unit['RuntimeDirectory']}/admin.sock": str(tmp_path / f"{slot}.sock"),
                WRITABLE: str(tmp_path / str(slot)),
            },
            tmp_path / f"{slot}.log",
        )
        for slot, address in enumerate(addresses)
    ]
    with running(nodes):
        url = f"ticketings://{','.join(f'{address}:5225' for address in addresses)}"
        tls = ticketing.sync.TlsOptions(ca_file=configuration / "ca.pem")
        expect_lock(url, SECRET, tls=tls)
        if size > 1:
            expect_administration(nodes[1], tmp_path)


def expect_administration(node: Container, folder: Path) -> None:
    """Take a backup, and open the console's data."""
    secret = node.translate(node.environment["TICKETING_ADMIN_SECRET_FILE"])
    address = node.translate(node.environment["TICKETING_ADMIN_LISTEN"])
    words = ["snapshot", "--address", address, "--secret-file", secret, "a.snap"]
    subprocess.run([local_program("ticketing-admin"), *words], cwd=folder, check=True)
    assert len(list(folder.glob("*.snap"))) == 1
    for token, status in (("wrong", 401), ("the-console-token-of-a-test", 200)):
        assert node.status("/console/overview", {"Authorization": f"Bearer {token}"}) == status
