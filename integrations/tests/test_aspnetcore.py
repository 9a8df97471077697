"""Follows the page for ASP.NET Core, and runs two instances of its example."""

import re
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest
import ticketing.sync
from builds import Builds, shell
from pair import PATIENCE_S, Instance, check_pair, toolchain
from ticketing_conformance.polling import eventually
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.testing import ServerProcess

from tools.builds.environments import ROOT
from tools.testing.code_blocks import code_blocks
from tools.trials.quickstart import fresh_clone

CLIENT = ROOT / "clients/csharp"
NAME = "Ticketing.AspNetCore.Example"
PAGE = (CLIENT / "aspnetcore/README.md").read_text()
PROGRAM, REPORT, _EF_CORE, FAKE = code_blocks(PAGE, "csharp")
# ConfigureTestServices needs a package from NuGet. It too runs after the program's registrations.
TEST_HOST = f"""\
var services = builder.Services;
if (args.Contains("--fake=true"))
{{
    {FAKE}
}}
"""
GATE = 'while (File.Exists("gate")) await Task.Delay(20, File.Exists("deaf") ? default : token);'


def test_the_page_shows_the_application() -> None:
    assert (CLIENT / "aspnetcore/example/Program.cs").read_text() == PROGRAM


@pytest.fixture
def variables() -> Mapping[str, str]:
    found = toolchain("csharp")
    if b"Microsoft.AspNetCore.App" not in subprocess.check_output(["dotnet", "--list-runtimes"]):
        pytest.skip("this SDK has no ASP.NET Core runtime; on conda-forge, it is dotnet-aspnetcore")
    return found


def build(folder: Path) -> None:
    """Follow the page, but let the work last for as long as the file `gate` exists."""
    shell("csharp", code_blocks(PAGE, "sh")[0], fresh_clone(folder))
    project = folder / "reports"
    (project / "Program.cs").write_text(PROGRAM.replace("var app =", f"{TEST_HOST}var app ="))
    gated = REPORT.replace("await", f"{GATE} await").replace("FromSeconds(10)", "FromSeconds(0.1)")
    (project / "Report.cs").write_text(gated)
    shell("csharp", "dotnet build -o out --disable-build-servers -p:NuGetAudit=false", project)


@pytest.fixture
def start(builds: Builds, variables: Mapping[str, str], tmp_path: Path):
    program = builds.once("aspnetcore", build) / "reports/out/reports.dll"
    with ExitStack() as stack:

        def start(url: str, *settings: str) -> Instance:
            command = ["dotnet", str(program), "--urls=http://127.0.0.1:0", *settings]
            given = {**variables, "TICKETING_URL": url}
            return stack.enter_context(Instance(command, tmp_path, given, tmp_path / "out"))

        yield start


@contextmanager
def request(app: Instance, method="POST", path="/reports/7") -> Iterator[HTTPConnection]:
    """Send a request. The caller leaves at the end of the block."""
    listening = r"listening on: http://(\S+)\n"
    (address,) = re.findall(listening, app.wait_for(listening))
    with closing(HTTPConnection(address, timeout=PATIENCE_S)) as connection:
        connection.request(method, path)
        yield connection


def wait_for_key(client: ticketing.sync.Client, holders: int, waiters: int = 0) -> None:
    def matches() -> bool:
        found = client.inspect("reports/7")
        return (found.holder_count, found.waiter_count) == (holders, waiters)

    eventually(matches, f"{holders} holders and {waiters} waiters", PATIENCE_S)


def test_the_fake_needs_no_server(start, tmp_path: Path) -> None:
    app = start(f"ticketing+unix://{tmp_path}/nothing", "--fake=true")
    app.wait_for("building a report with token 1800000000000000001\n")
    with request(app) as report, request(app, "GET", "/health") as health:
        assert (report.getresponse().status, health.getresponse().status) == (200, 200)


def test_callers_that_leave_give_up_the_queue_and_the_key(start, tmp_path: Path) -> None:
    (tmp_path / "gate").touch()
    with ServerProcess() as server, ticketing.sync.connect(server.url) as client:
        app = start(server.url)
        app.wait_for("building a report")
        with request(app):
            wait_for_key(client, holders=1)
            with request(app):
                wait_for_key(client, holders=1, waiters=1)
            wait_for_key(client, holders=1)
        wait_for_key(client, holders=0)


def test_a_long_request_keeps_its_key_through_a_shutdown(start, tmp_path: Path) -> None:
    (gate := tmp_path / "gate").touch()
    lease_s = 2 * TIME_SCALE
    with ServerProcess() as server, ticketing.sync.connect(server.url) as client:
        app = start(server.url, f"--Ticketing:Defaults:Lease=00:00:{lease_s:02.0f}")
        with request(app) as caller:
            wait_for_key(client, holders=1)
            app.process.terminate()
            with pytest.raises(TimeoutError):
                client.acquire("reports/7", wait_timeout=1.5 * lease_s)
            gate.unlink()
            assert caller.getresponse().status == 200
        assert app.process.wait(PATIENCE_S) == 0
        assert client.inspect("reports/7").holder_count == 0
        assert "unreleased" not in app.output.read_text()


@pytest.mark.parametrize(("is_deaf", "holders"), [(True, 1), (False, 0)])
def test_only_running_work_keeps_its_key_after_the_shutdown_timeout(
    start, tmp_path: Path, is_deaf: bool, holders: int
) -> None:
    (tmp_path / "gate").touch()
    if is_deaf:
        (tmp_path / "deaf").touch()
    with ServerProcess() as server, ticketing.sync.connect(server.url) as client:
        app = start(server.url, "--shutdownTimeoutSeconds=1")
        app.wait_for("building a report")
        with request(app), request(app):
            wait_for_key(client, holders=1, waiters=1)
            app.process.terminate()
            app.process.wait(PATIENCE_S)
        assert client.inspect("reports/leader").holder_count == holders
        found = client.inspect("reports/7")
        assert (found.holder_count, found.waiter_count) == (holders, 0)
        assert ("2 unreleased tickets" in app.output.read_text()) == is_deaf


def test_two_instances(builds: Builds, variables: Mapping[str, str], tmp_path: Path) -> None:
    client = builds.clone() / "clients/csharp"
    shell("csharp", "./build.sh aspnetcore/example", client)
    program = client / "build" / NAME / "Release" / f"{NAME}.dll"
    settings = ["--urls=http://127.0.0.1:0", "--Ticketing:Defaults:Lease=00:00:02"]
    check_pair(["dotnet", str(program), *settings], tmp_path, cwd=tmp_path, variables=variables)
