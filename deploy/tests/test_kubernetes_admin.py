"""Compares the pod in kubernetes-admin.yaml with the nodes. `deploy/machines` follows its steps."""

from pathlib import Path

import pytest
import yaml
from containers import DEPLOY, TICKETINGD, Container, dockerfile, image_command, image_environment
from manifests import SOCKETS, WRITABLE, of_kind, rendered
from ticketing_conformance.polling import eventually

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


def test_the_server_that_keeps_the_pod_running_writes_nothing(tmp_path: Path) -> None:
    (container,) = yaml.safe_load(FILE.read_text())["spec"]["containers"]
    (volume := tmp_path / "volume").mkdir()
    server = Container(
        name="admin",
        address="127.0.0.1",
        command=container["command"],
        environment=image_environment(TICKETINGD),
        replaced=dict.fromkeys((WRITABLE, SOCKETS), str(volume)),
        log=tmp_path / "log",
    )
    server.start()
    try:
        eventually(lambda: "  clients " in server.log.read_text(), server.log.read_text)
        assert list(volume.iterdir()) == []
    finally:
        server.stop()
