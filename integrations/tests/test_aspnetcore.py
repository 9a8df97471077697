"""Runs two instances of the example for ASP.NET Core, whose job is a hosted service."""

import re
import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest
from builds import Builds, shell
from pair import Instance, check_pair, toolchain
from ticketing_server.testing import ServerProcess

from tools.builds.environments import ROOT
from tools.trials.quickstart import fresh_clone

CLIENT = ROOT / "clients/csharp"
NAME = "Ticketing.AspNetCore.Example"


def test_the_page_shows_the_application() -> None:
    program = (CLIENT / "aspnetcore/example/Program.cs").read_text()
    assert f"```csharp\n{program}```" in (CLIENT / "aspnetcore/README.md").read_text()


@pytest.fixture
def variables() -> Mapping[str, str]:
    found = toolchain("csharp")
    if b"Microsoft.AspNetCore.App" not in subprocess.check_output(["dotnet", "--list-runtimes"]):
        pytest.skip("this SDK has no ASP.NET Core runtime; on conda-forge, it is dotnet-aspnetcore")
    return found


def test_the_page_is_enough_for_a_new_application(
    variables: Mapping[str, str], tmp_path: Path
) -> None:
    page = (CLIENT / "aspnetcore/README.md").read_text()
    project = tmp_path / "reports"
    shell("csharp", page.partition("```sh\n")[2].partition("```")[0], fresh_clone(tmp_path))
    sources = re.findall(r"```csharp\n(.*?)```", page, re.DOTALL)
    for name, source in zip(("Program.cs", "Report.cs"), sources, strict=True):
        (project / name).write_text(source)
    shell("csharp", "dotnet build --disable-build-servers -p:NuGetAudit=false", project)
    with ServerProcess() as server:
        command = ["dotnet", "run", "--no-build", "--urls=http://127.0.0.1:0"]
        given = {**variables, "TICKETING_URL": server.url}
        with Instance(command, project, given, tmp_path / "out") as app:
            app.wait_for("building a report")


def test_two_instances(builds: Builds, variables: Mapping[str, str], tmp_path: Path) -> None:
    client = builds.clone() / "clients/csharp"
    shell("csharp", "./build.sh aspnetcore/example", client)
    program = client / "build" / NAME / "Release" / f"{NAME}.dll"
    settings = ["--urls=http://127.0.0.1:0", "--Ticketing:Defaults:Lease=00:00:02"]
    check_pair(["dotnet", str(program), *settings], tmp_path, cwd=tmp_path, variables=variables)
