"""Runs two instances of a gocron application, with the Locker and with the Elector."""

from pathlib import Path

import pytest
from builds import Builds, shell
from pair import check_pair

from tools.builds.environments import ROOT


def build(folder: Path) -> None:
    shell("go", f"go build -o '{folder}' ./examples/instance", ROOT / "clients/go/gocronlock")


@pytest.mark.parametrize("kind", ["locker", "elector"])
def test_two_instances(builds: Builds, kind: str, tmp_path: Path) -> None:
    check_pair([str(builds.once("gocron", build) / "instance"), kind], tmp_path)
