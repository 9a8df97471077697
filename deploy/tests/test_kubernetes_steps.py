"""Runs the steps that make files or objects, with a kubectl that only records its input.

`deploy/machines` follows them on Kubernetes.
"""

import base64
import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml
from containers import DEPLOY, START_TIMEOUT_S
from manifests import MANIFEST, of_kind, parse, spec_of

from tools.testing.code_blocks import code_blocks

BLOCKS = code_blocks((DEPLOY.parent / "docs/kubernetes.md").read_text("utf-8"), "sh")
STEPS = {
    "page": "".join(block for block in BLOCKS if "ticketing-private" in block or "umask" in block),
    "manifest": "".join(re.findall(r"(?m)^#   (.*\n)", MANIFEST.read_text())),
}
STAND_INS = """
docker() { :; }
helm() { test -d deploy; }
kubectl() { case "$*" in */dev/stdin | *" -") cat ;; *jsonpath*) echo b2xk ;; esac; }
"""


def follow(steps: str, folder: Path, programs: Path) -> str:
    """Run steps in the new folders `clone` and `home`, and return what kubectl has read."""
    (folder / "home").mkdir()
    (folder / "clone").mkdir()
    (folder / "clone/deploy").symlink_to(DEPLOY)
    return subprocess.check_output(
        ["bash", "-ec", f"umask 022\n{STAND_INS}{steps}"],
        cwd=folder / "clone",
        env={
            "HOME": str(folder / "home"),
            "PATH": f"{programs}{os.pathsep}{os.environ['PATH']}",
            "KEY": "nodes",
        },
        text=True,
        timeout=START_TIMEOUT_S,
    )


@pytest.mark.parametrize("name", STEPS)
def test_private_files_stay_private_and_out_of_the_clone(
    name: str, daemon: Path, tmp_path: Path
) -> None:
    given = follow(STEPS[name], tmp_path, daemon.parent)
    assert os.listdir(tmp_path / "clone") == ["deploy"]
    made = [path for path in (tmp_path / "home").rglob("*") if path.is_file()]
    assert "ca.key" in {path.name for path in made}
    assert [path for path in made if path.suffix != ".pem" and path.stat().st_mode & 0o077] == []
    secrets = dict(re.findall(r"(?m)^(clients|nodes)=(\S{32,})$", given))
    assert secrets["clients"] != secrets["nodes"]


def test_a_changed_secret_still_works_as_a_variable(daemon: Path, tmp_path: Path) -> None:
    """`secretKeyRef` passes every byte to TICKETING_SECRET, and clients refuse a line break."""
    steps = "".join(block for block in BLOCKS if "store" in block)
    given = follow(steps, tmp_path, daemon.parent)
    first, second, third = map(base64.b64decode, re.findall(r'"nodes": "(.*?)"', given))
    assert re.fullmatch(rb"\S{32,}", third)
    assert first == b"old old\nnew %b\n" % third
    assert second == b"new %b\nold old\n" % third


def test_the_prometheus_operator_gets_every_node_and_every_alert(tmp_path: Path) -> None:
    (block,) = (block for block in BLOCKS if "PodMonitor" in block)
    documents = parse(follow(block, tmp_path, tmp_path))
    (monitor,), (rules,) = of_kind("PodMonitor", documents), of_kind("PrometheusRule", documents)
    assert rules["spec"] == yaml.safe_load((DEPLOY / "monitoring/alerts.yaml").read_text())
    pod = spec_of(parse(MANIFEST.read_text()))["template"]
    assert monitor["spec"]["selector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()
    (endpoint,) = monitor["spec"]["podMetricsEndpoints"]
    assert {"name": endpoint["port"], "containerPort": 5228} in pod["spec"]["containers"][0][
        "ports"
    ]
