"""Runs two instances of the example for ASP.NET Core, whose job is a hosted service."""

import os
import subprocess
from pathlib import Path

import pytest
from pair import check_pair, toolchain

from tools.environments import ROOT

CLIENT = ROOT / "clients/csharp"
NAME = "Ticketing.AspNetCore.Example"


def test_the_page_shows_the_application() -> None:
    program = (CLIENT / "aspnetcore/example/Program.cs").read_text()
    assert f"```csharp\n{program}```" in (CLIENT / "aspnetcore/README.md").read_text()


def test_the_page_adds_the_reference(tmp_path: Path) -> None:
    page = (CLIENT / "aspnetcore/README.md").read_text()
    line = page.partition("```sh\n")[2].partition("```")[0].replace("/path/to/ticketing", str(ROOT))
    script = f"dotnet new web --no-restore --name App --output .\n{line}"
    variables = {**os.environ, **toolchain("csharp")}
    subprocess.run(["bash", "-ec", script], cwd=tmp_path, env=variables, check=True)
    assert "Ticketing.AspNetCore.csproj" in (tmp_path / "App.csproj").read_text()


def test_two_instances(tmp_path: Path) -> None:
    variables = toolchain("csharp")
    if b"Microsoft.AspNetCore.App" not in subprocess.check_output(["dotnet", "--list-runtimes"]):
        pytest.skip("this SDK has no ASP.NET Core runtime; on conda-forge, it is dotnet-aspnetcore")
    build = [str(CLIENT / "build.sh"), "aspnetcore/example"]
    subprocess.run(build, env={**os.environ, **variables}, check=True)
    program = CLIENT / "build" / NAME / "Release" / f"{NAME}.dll"
    settings = ["--urls=http://127.0.0.1:0", "--Ticketing:Defaults:Lease=00:00:02"]
    check_pair(["dotnet", str(program), *settings], tmp_path, cwd=tmp_path, variables=variables)
