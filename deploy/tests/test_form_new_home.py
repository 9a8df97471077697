"""Pastes the Deploy page's steps in a fresh clone and an empty home, up to a first lock."""

import os
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

import pytest
from containers import REFERENCE, loopback_addresses, running
from cryptography import x509
from form import Form, Pasted, shell
from ticketing_server.testing import free_ports

from tools.builds.versions import lacks
from tools.trials.quickstart import fresh_clone, new_user

pytestmark = pytest.mark.slow
EVERY_SYSTEM_HAS = ("sh", "cat", "cp", "install", "ln", "mkdir", "uname")
C_COMPILER = ("cc", "ar", "as", "ld")
PYTHON = Path(os.path.realpath(sys.executable))


@dataclass
class Home:
    folder: Path
    """The terminal's current folder."""
    environment: dict[str, str]

    def paste(self, script: str) -> str:
        return shell(script, self.folder, self.environment, patience=15)

    def install(self, script: str) -> None:
        """Paste the first step, and stay in the folder that it moves to."""
        self.folder = Path(self.paste(f"{script.rstrip()} && pwd").splitlines()[-1])


def new_home(folder: Path, *names: str, **programs: Path) -> Home:
    """Return a home whose PATH has only these programs and a few that every system has."""
    (path := folder / "path").mkdir()
    for name in (*EVERY_SYSTEM_HAS, *names):
        (path / name).symlink_to(shutil.which(name) or pytest.skip(f"{name} is missing"))
    for name, program in programs.items():
        (path / name).symlink_to(program)
    return Home(fresh_clone(folder), new_user(folder / "home", PATH=str(path)))


@pytest.fixture
def with_python(tmp_path: Path) -> Home:
    return new_home(tmp_path, python3=PYTHON)


@pytest.fixture
def with_cargo(tmp_path: Path) -> Home:
    if reason := lacks("cargo"):
        pytest.skip(reason)
    # rustup's own programs would look for a toolchain in the new home.
    root = Path(subprocess.check_output(["rustc", "--print=sysroot"], text=True).strip())
    return new_home(tmp_path, *C_COMPILER, cargo=root / "bin/cargo", rustc=root / "bin/rustc")


def follow(form: Form, home: Home, size: int, *, has_admin: bool = True) -> str:
    """Follow all steps, each in a new shell, and return what the check prints.

    The servers get addresses of their own, because the default ones may be in use.
    """
    hosts = loopback_addresses(size)
    # In memory mode, the pause must cover the first lock's lease, unless there is none.
    form.fill(restart_grace="2s" if has_admin else "0", max_lease="1h")
    blocks = form.paste("host-0", ", ".join(hosts))
    if has_admin:
        ports = {f"admin_{slot}": str(port) for slot, port in enumerate(free_ports(size))}
        blocks = form.fill(**ports)
    home.install(blocks["install"])
    home.paste(blocks["secrets"])
    servers = [
        Pasted(host, host, [blocks[f"command-{slot}"]], home.environment, {}, home.folder / host)
        for slot, host in enumerate(hosts)
    ]
    with running(servers):
        token = home.paste(blocks["token"]).strip() if "token" in blocks else ""
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        urls = blocks["console"].split()
        assert len(urls) == size
        for url in urls + [f"{url}/status" for url in urls if has_admin]:
            with build_opener(ProxyHandler({})).open(Request(url, headers=headers)) as response:
                assert response.status == 200
        locked = home.paste(blocks["client"] + blocks["lock"])
        checked = home.paste(blocks["client"] + blocks["check"])
    assert re.fullmatch(r"I hold orders/42 with token \d+\n", locked)
    return checked


def expect_the_unit_to_have_its_programs(form: Form, home: Home) -> None:
    root = home.environment["HOME"]

    def below_home(text: str) -> str:
        return re.sub(r"(?=/opt/|/usr/local/bin)", root, text)

    blocks = form.fill(mode="durable", platform="systemd")
    Path(root, "usr/local/bin").mkdir(parents=True)
    home.environment["PATH"] += below_home(":/usr/local/bin")
    home.install(below_home(blocks["install"]))
    home.paste(below_home(blocks["secrets"]))
    (program,) = re.findall(r"(?m)^ExecStart=(.*)", blocks["unit"])
    flags = "--listen 127.0.0.1:0 --admin-listen 127.0.0.1:0 --admin-secret-file secrets/secret"
    home.paste(below_home(f"{program} --check --data-dir unused --http-listen off {flags}"))
    home.paste("ticketing-admin recover --help; ticketing check --help")


def test_ticketing_server_needs_only_python(form: Form, with_python: Home) -> None:
    form.fill(server=REFERENCE)
    assert "took and released" in follow(form, with_python, 1)
    expect_the_unit_to_have_its_programs(form, with_python)


def test_ticketingd_needs_only_cargo_in_memory_and_python_too_in_a_cluster(
    form: Form, with_cargo: Home
) -> None:
    """Both setups share a home, so that ticketingd is compiled once."""
    form.fill(mode="memory", teams="billing, shop", client_ca=True)
    assert follow(form, with_cargo, 1, has_admin=False) == "ready\n"
    Path(with_cargo.environment["PATH"], "python3").symlink_to(PYTHON)
    form.fill(mode="3")
    checked = follow(form, with_cargo, 3)
    assert "took and released" in checked
    assert checked.count("follower") == 2


def test_the_first_step_keeps_an_earlier_folder(form: Form, tmp_path: Path) -> None:
    move = form.fill()["install"].partition("cargo")[0]

    def ends_in(folder: Path) -> str:
        return shell(f"{move}pwd || echo failed", folder).splitlines()[-1]

    (clone := tmp_path / "a clone").joinpath("server/engine").mkdir(parents=True)
    (earlier := tmp_path / "earlier").joinpath("ticketing/server").mkdir(parents=True)
    setup = tmp_path / "ticketing-setup"
    assert ends_in(earlier) == str(earlier)
    assert ends_in(clone / "server") == "failed"
    assert [ends_in(folder) for folder in (clone, setup / "ticketing", setup)] == [str(setup)] * 3


def test_new_hosts_get_a_new_certificate_or_an_error(form: Form, tmp_path: Path) -> None:
    def hosts() -> list[str]:
        own = x509.load_pem_x509_certificate((tmp_path / "secrets/server.pem").read_bytes())
        names = own.extensions.get_extension_for_class(x509.SubjectAlternativeName)
        return names.value.get_values_for_type(x509.DNSName)

    def paste(host: str) -> str:
        """Run the step as a terminal does, which goes on after a command has failed."""
        script = form.fill(host_0=host, client_ca=True)["secrets"]
        return shell(f"set +e; exec 2>&1; {script}echo exit $?", tmp_path)

    paste("a.example")
    authority = (tmp_path / "secrets/ca.pem").read_text()
    (tmp_path / "secrets/clients-ca.pem").write_text("the clients' own authority")
    assert paste("b.example").endswith("exit 0\n")
    assert hosts() == ["b.example"]
    # The page tells its readers to keep the authority's key elsewhere.
    for moved in ("certs/ca.key", "certs"):
        (tmp_path / moved).rename(tmp_path / f"safe-{Path(moved).name}")
        assert paste("c.example").endswith("no ca.key in certs\nexit 2\n")
    assert (tmp_path / "secrets/ca.pem").read_text() == authority
    assert (tmp_path / "secrets/clients-ca.pem").read_text() == "the clients' own authority"
