"""Runs two instances of a gocron application, with the Locker and with the Elector."""

import os
import subprocess
from pathlib import Path

import pytest
from pair import check_pair, toolchain

from tools.builds.environments import ROOT


@pytest.fixture(scope="module")
def application(tmp_path_factory: pytest.TempPathFactory) -> Path:
    built = tmp_path_factory.mktemp("gocron") / "instance"
    subprocess.run(
        ["go", "build", "-o", str(built), "./examples/instance"],
        cwd=ROOT / "clients/go/gocronlock",
        env={**os.environ, **toolchain("go")},
        check=True,
    )
    return built


@pytest.mark.parametrize("kind", ["locker", "elector"])
def test_two_instances(application: Path, kind: str, tmp_path: Path) -> None:
    check_pair([str(application), kind], tmp_path)
