"""Compares the pod in kubernetes-admin.yaml with the nodes. `deploy/machines` follows its steps."""

from __future__ import annotations

import pytest
import yaml
from containers import DEPLOY, TICKETINGD, dockerfile, image_command
from manifests import WRITABLE, of_kind, rendered

pytestmark = pytest.mark.slow
FILE = DEPLOY / "kubernetes-admin.yaml"


def test_the_pod_has_the_user_and_the_volume_of_a_node() -> None:
    pod = yaml.safe_load(FILE.read_text())["spec"]
    (nodes,) = of_kind("StatefulSet", rendered())
    node = nodes["spec"]["template"]["spec"]
    assert pod["securityContext"] == node["securityContext"]
    (container,), (claim,) = pod["containers"], nodes["spec"]["volumeClaimTemplates"]
    assert container["image"] == node["containers"][0]["image"]
    assert container["command"][:1] == image_command(TICKETINGD)
    assert container["volumeMounts"] == node["containers"][0]["volumeMounts"][:1]
    assert container["workingDir"] == WRITABLE
    assert WRITABLE in dockerfile(TICKETINGD)["VOLUME"][0].split()
    name = f"{claim['metadata']['name']}-{nodes['metadata']['name']}-0"
    assert pod["volumes"][0]["persistentVolumeClaim"]["claimName"] == name
