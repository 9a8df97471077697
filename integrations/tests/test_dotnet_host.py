"""Runs the programs of dotnet_host.cs on the real .NET host and its container."""

import base64
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
import ticketing.sync
from builds import Builds, shell
from pair import PATIENCE_S, Instance, toolchain
from ticketing_conformance.polling import eventually
from ticketing_server.serve import Service
from ticketing_server.testing import ServerThread

from tools.trials.quickstart import fresh_clone

SECRET = "hunter2-hunter2-hunter2"
PROJECT = """\
<Project Sdk="Microsoft.NET.Sdk.Web">
  <PropertyGroup>
    <TargetFramework>net$(BundledNETCoreAppTargetFrameworkVersion)</TargetFramework>
    <ImplicitUsings>enable</ImplicitUsings>
    <NuGetAudit>false</NuGetAudit>
  </PropertyGroup>
  <ItemGroup>
    <ProjectReference Include="../my-clone/clients/csharp/aspnetcore/src/*.csproj" />
  </ItemGroup>
</Project>
"""
FIVE = [f"five/{number}" for number in range(5)]
LOST = "TicketingException: the ticket for"
UNRELEASED = "unreleased ticket"

type Start = Callable[..., Instance]
type Revoke = Callable[[str], None]


def build(folder: Path) -> None:
    fresh_clone(folder)
    (project := folder / "host").mkdir()
    (project / "host.csproj").write_text(PROJECT)
    shutil.copy(Path(__file__).with_name("dotnet_host.cs"), project)
    shell("csharp", "dotnet build -o out --disable-build-servers", project)


@pytest.fixture
def server() -> Iterator[ServerThread]:
    with ServerThread(SECRET) as server:
        yield server


@pytest.fixture
def client(server: ServerThread) -> Iterator[ticketing.sync.Client]:
    with ticketing.sync.connect(server.url, secret=SECRET) as client:
        yield client


@pytest.fixture
def start(builds: Builds, server: ServerThread, tmp_path: Path) -> Iterator[Start]:
    variables = {**toolchain("csharp"), "TICKETING_URL": server.url}
    if b"Microsoft.AspNetCore.App" not in subprocess.check_output(["dotnet", "--list-runtimes"]):
        pytest.skip("this SDK has no ASP.NET Core runtime; on conda-forge, it is dotnet-aspnetcore")
    host = builds.once("dotnet-host", build) / "host/out/host.dll"
    with ExitStack() as stack:

        def start(*settings: str, secret: str = f"Secret={SECRET}") -> Instance:
            command = ["dotnet", str(host), "--urls=http://127.0.0.1:0", f"--Ticketing:{secret}"]
            command += ["--Ticketing:Defaults:Lease=01:00:00", *settings]
            return stack.enter_context(Instance(command, tmp_path, variables, tmp_path / "out"))

        yield start


@pytest.fixture
def revoke(server: ServerThread, client: ticketing.sync.Client) -> Revoke:
    def revoke(key: str) -> None:
        """End the key's ticket as an operator would."""
        (holder,) = client.inspect(key).holders

        def force_release(service: Service) -> bool:
            service.server.begin_turn()
            return service.server.dispatcher.force_release(key.encode(), holder.token)

        assert server.call(force_release)

    return revoke


def held(client: ticketing.sync.Client) -> list[str]:
    return [key for key in FIVE if client.inspect(key).holder_count]


def lose_one_of_five(app: Instance, revoke: Revoke, path: str) -> None:
    listening = r"listening on: http://(\S+)\n"
    (address,) = re.findall(listening, app.wait_for(listening))
    with closing(HTTPConnection(address, timeout=PATIENCE_S)) as connection:
        connection.request("POST", path)
        app.wait_for("holding five")
        revoke(FIVE[2])
        assert connection.getresponse().status == 200
    app.wait_for("Request finished")


def test_a_worker_that_has_handled_a_loss_goes_on(
    start: Start, client: ticketing.sync.Client, revoke: Revoke
) -> None:
    app = start("--program=worker")
    for turn in (1, 2, 3):
        app.wait_for(f"turn {turn}")
        revoke("worker")
    app.wait_for("turn 4")
    app.process.terminate()
    assert app.process.wait(PATIENCE_S) == 0
    assert client.inspect("worker").holder_count == 0
    assert UNRELEASED not in app.output.read_text()


def test_a_block_around_the_application_ends_at_sigterm(
    start: Start, client: ticketing.sync.Client
) -> None:
    app = start("--program=block")
    app.wait_for("Application started")
    app.process.terminate()
    assert app.process.wait(PATIENCE_S) == 0
    assert client.inspect("block").holder_count == 1
    assert UNRELEASED in app.output.read_text()


def test_a_block_that_waits_for_the_shutdown_frees_its_key(
    start: Start, client: ticketing.sync.Client
) -> None:
    app = start("--program=waiting-block")
    app.wait_for("Application started")
    app.process.terminate()
    assert app.process.wait(PATIENCE_S) == 0
    assert client.inspect("block").holder_count == 0


def test_a_block_around_the_application_still_fails_after_a_loss(
    start: Start, revoke: Revoke
) -> None:
    app = start("--program=block")
    app.wait_for("Application started")
    revoke("block")
    app.wait_for("is lost")
    app.process.terminate()
    assert app.process.wait(PATIENCE_S) != 0
    assert LOST in app.output.read_text()


def test_logging_a_ticket_does_not_hide_its_loss(start: Start, revoke: Revoke) -> None:
    app = start("--program=logged-ticket")
    app.wait_for("holding .*Lost")
    revoke("logged")
    assert app.process.wait(PATIENCE_S) != 0
    assert LOST in app.output.read_text()


@pytest.mark.parametrize("path", ["/services", "/registered"])
def test_a_request_that_uses_lost_releases_its_other_tickets(
    start: Start, client: ticketing.sync.Client, revoke: Revoke, path: str
) -> None:
    app = start("--usesLost=true")
    lose_one_of_five(app, revoke, path)
    assert held(client) == []
    assert LOST not in app.output.read_text()


@pytest.mark.parametrize(("path", "stranded"), [("/services", FIVE[:2]), ("/registered", [])])
def test_only_the_container_stops_at_an_unreported_loss(
    start: Start, client: ticketing.sync.Client, revoke: Revoke, path: str, stranded: list[str]
) -> None:
    app = start()
    lose_one_of_five(app, revoke, path)
    app.wait_for(LOST)
    eventually(lambda: held(client) == stranded, f"only {stranded} are held", PATIENCE_S)


@pytest.mark.parametrize(
    "secret", [f"Secret={SECRET}", f"SecretBytes={base64.b64encode(SECRET.encode()).decode()}"]
)
def test_logged_options_show_no_secret(start: Start, secret: str) -> None:
    url = f"--wrongUrl=ticketing://me:{SECRET}@localhost"
    app = start("--program=logged-options", "--Ticketing:Name=web", url, secret=secret)
    output = app.wait_for("both clients are connected")
    assert '"Name":"web"' in output
    assert re.search("options: .*Name: web", output)
    for form in (SECRET, SECRET.encode().hex().upper(), secret.partition("=")[2]):
        assert form not in output
