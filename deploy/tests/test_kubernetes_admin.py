"""Follows the instructions in kubernetes-admin.yaml on the volumes of a cluster of ticketingd."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest
import yaml
from containers import (
    DEPLOY,
    REFERENCE,
    TICKETINGD,
    dockerfile,
    image_command,
    is_granted,
    local_program,
    loopback_addresses,
    running,
)
from form import shell
from manifests import EXISTING, WRITABLE, nodes_of, of_kind, parse, render

pytestmark = pytest.mark.slow
FILE = DEPLOY / "kubernetes-admin.yaml"
SECRET = "what-the-clients-of-a-test-know"
KUBECTL = """
GRACE=0s TOKEN=1
kubectl() {
    shift 2
    case $1 in
        create) sed -n 's/^ *claimName: data-ticketing-//p' > slot ;;
        exec) shift 5; (cd "$(cat slot)" && "$PROGRAM" "$@") ;;
        delete) rm slot ;;
    esac
}
"""
"""A stand-in that runs the pod's command in the folder of the claim's slot."""


def test_the_pod_has_the_user_and_the_volume_of_a_node() -> None:
    pod = yaml.safe_load(FILE.read_text())["spec"]
    (nodes,) = of_kind("StatefulSet", parse(render("ticketing", "ticketing")))
    node = nodes["spec"]["template"]["spec"]
    assert pod["securityContext"] == node["securityContext"]
    (container,), (claim,) = pod["containers"], nodes["spec"]["volumeClaimTemplates"]
    assert container["image"] == node["containers"][0]["image"].replace(REFERENCE, TICKETINGD)
    assert container["command"][:1] == image_command(TICKETINGD)
    assert container["volumeMounts"] == node["containers"][0]["volumeMounts"][:1]
    assert [container["workingDir"]] == dockerfile(TICKETINGD)["VOLUME"] == [WRITABLE]
    name = f"{claim['metadata']['name']}-{nodes['metadata']['name']}-0"
    assert pod["volumes"][0]["persistentVolumeClaim"]["claimName"] == name


def test_a_key_stays_held_through_a_recovery_and_a_restore(tmp_path: Path) -> None:
    blocks = re.findall(r"(?m)(?:^#   .*\n)+", FILE.read_text())
    stop, recover, restore, start = (re.sub(r"(?m)^#   ", "", block) for block in blocks)
    (tmp_path / "deploy").symlink_to(DEPLOY)
    (tmp_path / "clients").write_text(SECRET)
    (tmp_path / "nodes").write_text(SECRET[::-1])
    page = (DEPLOY.parent / "docs/kubernetes.md").read_text()
    (setting,) = re.findall(r"settings\.TICKETING_ADMIN_LISTEN=[\d.:]+", page)
    documents = parse(render("ticketing", "ticketing", *EXISTING, "--set", setting))
    addresses = loopback_addresses(3)
    nodes = nodes_of(documents, addresses, {"ticketing-secrets": tmp_path}, tmp_path, TICKETINGD)
    for node in nodes:
        node.replaced = {**node.replaced, "127.0.0.1": node.address}
    url = f"ticketing://{addresses[0]}:5225"
    program = local_program(TICKETINGD)
    stop = f"PROGRAM={program}\n{stop}"
    idle = yaml.safe_load(FILE.read_text())["spec"]["containers"][0]["command"][1:]
    assert "would start" in shell(f"{program} --check {shlex.join(idle)}", tmp_path)
    with running(nodes):
        assert is_granted(url, SECRET, "held")
        # Slot 1 will be the survivor, and may learn of the grant after the client does.
        admin = f"{program} admin --address {addresses[1]}:5229"
        shell(f"until {admin} tickets | grep -q held; do :; done", tmp_path)
        shell(f"{admin} snapshot - > backup.snap", tmp_path)

    # A dry run exits with 2, and a terminal goes on after it.
    assert "recovered" in shell(f"set +e\n{KUBECTL}{stop}{recover}{start}", tmp_path)
    with running(nodes):
        assert not is_granted(url, SECRET, "held")
        assert is_granted(url, SECRET, "after the backup")
    assert "restored" in shell(KUBECTL + stop + restore + start, tmp_path)
    with running(nodes):
        assert not is_granted(url, SECRET, "held")
        assert is_granted(url, SECRET, "after the backup")
