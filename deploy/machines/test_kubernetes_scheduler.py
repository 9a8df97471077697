"""Lets the real scheduler place the chart's pods, on machines that exist only as objects."""

import json
import shlex
from collections.abc import Iterator

import pytest

from tools.builds.environments import ROOT
from tools.machines.control_plane import ControlPlane, control_plane, volume_of
from tools.machines.machine import eventually
from tools.machines.network import private_network

ZONE = "topology.kubernetes.io/zone"
REQUIRED = "image.repository=ticketingd,secrets.existing=ours,tls.allowPlaintext=true"


@pytest.fixture(scope="module")
def plane() -> Iterator[ControlPlane]:
    with (
        private_network() as client_host,
        control_plane(client_host, has_kubelets=False) as running,
    ):
        yield running


def placed(plane: ControlPlane, name: str, zones: str, *values: str) -> list[str]:
    """Install a release on new machines, and return the machine of each pod.

    `zones` has a letter for each machine, or `-` for no zone. The first three machines are so
    large that the scheduler prefers them, and the first of all.
    """
    for number, zone in enumerate(zones):
        machine = f"{name}-{number}{zone.strip('-')}"
        labels = {"kubernetes.io/hostname": machine, "pool": name}
        size = {0: 64, 1: 16, 2: 16}.get(number, 2)
        plane.create(
            {
                "apiVersion": "v1",
                "kind": "Node",
                "metadata": {
                    "name": machine,
                    "labels": labels | ({ZONE: zone} if zone != "-" else {}),
                },
                "status": {"allocatable": {"cpu": size, "memory": f"{size}Gi", "pods": 9}},
            },
            *(volume_of(machine) | {"metadata": {"name": f"{machine}-{it}"}} for it in range(3)),
        )
    options = " ".join(f"--set '{it}'" for it in (REQUIRED, f"nodeSelector.pool={name}", *values))
    chart = shlex.quote(str(ROOT / "deploy/helm"))
    plane.run(f"helm install ticketing {chart} -n {name} --create-namespace {options}")

    def machines() -> list[str]:
        pods = json.loads(plane.attempt(f"kubectl -n {name} get pods -o json").stdout)["items"]
        return [pod["spec"]["nodeName"] for pod in pods if "nodeName" in pod["spec"]]

    eventually(lambda: len(machines()) == 3, "all pods have a machine")
    return machines()


def test_each_zone_gets_one_node(plane: ControlPlane) -> None:
    assert sorted(machine[-1] for machine in placed(plane, "zones", "xxxyyyzzz")) == [*"xyz"]


def test_a_single_zone_is_enough(plane: ControlPlane) -> None:
    assert len(set(placed(plane, "one-zone", "xxx"))) == 3


@pytest.mark.parametrize("spread", ["DoNotSchedule", "ScheduleAnyway"])
def test_machines_without_zones_get_one_node_each(plane: ControlPlane, spread: str) -> None:
    assert len(set(placed(plane, spread.lower(), "---", f"spread={spread}"))) == 3


def test_kubernetes_follows_the_values_of_a_platform_team(plane: ControlPlane) -> None:
    plane.run("kubectl create priorityclass locks --value 1000")
    own = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule"}
    term = (
        "affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0]"
    )
    outside_w = {"key": ZONE, "operator": "NotIn", "values[0]": "w"}
    machines = placed(
        *(plane, "team", "wxxxyz", "priorityClassName=locks"),
        *("podLabels.team=payments", "podAnnotations.owner=payments"),
        *(f"topologySpreadConstraints[0].{name}={value}" for name, value in own.items()),
        *(f"{term}.matchExpressions[0].{name}={value}" for name, value in outside_w.items()),
    )
    assert sorted(machine[-1] for machine in machines) == [*"xyz"]
    fields = "{range .items[*]}{.spec.priority} {.metadata.annotations.owner},{end}"
    found = plane.run(f"kubectl -n team get pods -l team=payments -o 'jsonpath={fields}'")
    assert found == "1000 payments," * 3
