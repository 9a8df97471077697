"""Tests the chart with unusual names, networks and values, and against a running release."""

import errno
import re
import socket
from collections.abc import Collection, Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from containers import START_TIMEOUT_S, expect_lock, loopback_addresses, running
from manifests import (
    CHART,
    MANIFEST,
    REQUIRED,
    api_server,
    helm,
    nodes_of,
    of_kind,
    parse,
    probes_of,
    render,
    rendered,
    spec_of,
    variables_of,
)
from ticketing_server.settings.values import parse_addresses
from ticketing_server.testing import ServerProcess, free_ports

SECRET = "what-the-clients-of-a-test-know"
HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
HARD, SOFT = "DoNotSchedule", "ScheduleAnyway"
LISTEN = ("TICKETING_LISTEN", "TICKETING_PEER_LISTEN", "TICKETING_HTTP_LISTEN")


def upgrade(
    nodes: int,
    down: Collection[int],
    *values: str,
    ages_s: Mapping[int, int] | None = None,
    delay_s: int = 40,
) -> tuple[int, str]:
    """Upgrade a release whose pods in `down` aren't ready. Return Helm's exit code and output.

    `ages_s` says for how long each server has been running. The others wait for their image.
    """

    def state(slot: int) -> dict[str, dict[str, str]]:
        if slot not in (ages_s or {}):
            return {"waiting": {"reason": "ImagePullBackOff"}}
        started = datetime.now(UTC) - timedelta(seconds=ages_s[slot])
        return {"running": {"startedAt": f"{started:%Y-%m-%dT%H:%M:%SZ}"}}

    server = {"name": "server", "readinessProbe": {"initialDelaySeconds": delay_s}}
    sidecar = {"name": "proxy", "state": {"running": {"startedAt": "2999-01-01T00:00:00Z"}}}
    pods = [
        {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": f"ticketing-{slot}", "namespace": "prod"},
            "spec": {"containers": [{"name": "proxy"}, server]},
            "status": {
                "conditions": [{"type": "Ready", "status": str(slot not in down)}],
                "containerStatuses": [sidecar, {"name": "server", "state": state(slot)}],
            },
        }
        for slot in range(nodes)
    ]
    options = [f"--set={each}" for each in (f"nodes={nodes}", *values)]
    with api_server(*rendered(f"nodes={nodes}"), *pods) as flags:
        words = ["ticketing", str(CHART), "--namespace", "prod", *REQUIRED, *options, *flags]
        done = helm("install", *words)
    return done.returncode, done.stderr + done.stdout.partition("NOTES:")[2]


@pytest.mark.parametrize("nodes", [3, 5])
def test_each_node_needs_a_machine_of_its_own(nodes: int) -> None:
    pod = spec_of(rendered(f"nodes={nodes}"))["template"]["spec"]
    assert pod["topologySpreadConstraints"][0]["minDomains"] == nodes
    # Kubernetes refuses the field together with ScheduleAnyway.
    assert "minDomains" not in str(rendered("spread=ScheduleAnyway"))


@pytest.mark.parametrize(
    ("nodes", "down", "is_refused"),
    [
        (3, [], False),
        (3, [0], True),
        (3, [1], True),
        (3, [2], False),
        (3, [0, 1, 2], False),
        (5, [0], False),
        (5, [0, 4], False),
        (5, [0, 3], True),
    ],
)
def test_an_upgrade_keeps_a_majority(nodes: int, down: list[int], is_refused: bool) -> None:
    code, text = upgrade(nodes, down)
    assert bool(code) == is_refused, text
    if is_refused:
        assert f"not ready: ticketing-{down[0]}" in text
        assert upgrade(nodes, down, "upgradeWithDowntime=true")[0] == 0


@pytest.mark.parametrize(
    ("ages_s", "delay_s", "starting"),
    [
        ({0: 1, 1: 1, 2: 1}, 40, "ticketing-0, ticketing-1, ticketing-2"),
        ({0: 600, 1: 1}, 40, "ticketing-1"),
        pytest.param({0: 40}, 40, "ticketing-0", id="before the first probe"),
        pytest.param({0: 100}, 600, "ticketing-0", id="the running pods' own delay"),
        ({0: 100, 1: 100, 2: 100}, 40, ""),
    ],
)
def test_an_upgrade_waits_for_pods_that_may_be_serving(
    ages_s: dict[int, int], delay_s: int, starting: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    code, text = upgrade(3, [0, 1, 2], ages_s=ages_s, delay_s=delay_s)
    assert bool(code) == bool(starting), text
    assert ("delete pod" in text) == (not starting)
    if starting:
        assert f"aren't ready yet: {starting}. " in text


def test_a_forced_upgrade_does_not_take_new_pods_for_dead() -> None:
    code, text = upgrade(3, [0, 1, 2], "upgradeWithDowntime=true", ages_s={0: 1, 1: 1, 2: 1})
    assert code == 0
    assert "Only if no pod is ready in a few minutes" in text


def test_ready_pods_may_be_of_any_age() -> None:
    assert upgrade(3, [], ages_s={0: 1, 1: 1, 2: 1})[0] == 0


def test_the_notes_say_how_to_replace_pods_that_never_became_ready() -> None:
    command = "kubectl --namespace prod delete pod ticketing-0 ticketing-1 ticketing-2\n"
    assert command in upgrade(3, [0, 1, 2])[1]
    assert "delete pod" not in upgrade(3, [2])[1]
    first = helm("install", "ticketing", str(CHART), *REQUIRED, "--dry-run=client")
    assert first.returncode == 0
    assert "delete pod" not in first.stdout


@pytest.mark.parametrize(("old", "new"), [(3, 5), (5, 3)])
def test_the_size_is_fixed(old: int, new: int) -> None:
    code, text = upgrade(old, [], f"nodes={new}")
    assert code
    assert f"nodes must stay {old} (got {new})" in text


def test_settings_replace_the_variables_of_the_chart() -> None:
    found = variables_of(rendered("settings.TICKETING_PEER_LISTEN=0.0.0.0:5227"))
    assert found["TICKETING_PEER_LISTEN"] == "0.0.0.0:5227"
    done = helm("template", str(CHART), *REQUIRED, "--set-string", "settings.TICKETING_SLOT=1")
    assert "each pod needs a different one" in done.stderr


@pytest.mark.parametrize("name", ["123", "1e3", "true", "a.b"])
def test_names_stay_text_and_are_valid(name: str) -> None:
    for document in rendered(release=name, namespace="42"):
        metadata = document["metadata"]
        assert metadata["labels"]["app.kubernetes.io/instance"] == name
        assert metadata["namespace"] == "42"
        assert metadata["name"][0].isalpha()
        assert "." not in metadata["name"]


def test_values_from_before_a_setting_existed_get_its_default() -> None:
    """`helm upgrade --reuse-values` ignores the new chart's defaults."""
    newer = (
        *("external", "minReadySeconds", "upgradeWithDowntime", "topologySpreadConstraints"),
        *("affinity", "priorityClassName", "podLabels", "podAnnotations", "platformChoosesUser"),
    )
    documents = rendered(*(f"{name}=null" for name in newer))
    assert documents == rendered()
    assert probes_of(documents)["readinessProbe"] == "/readyz?wait_for_peers_s=40"


@pytest.mark.parametrize("seconds", [0, 100, 1_000_000])
def test_the_probe_waits_for_peers_as_long_as_the_value_says(seconds: int, tmp_path: Path) -> None:
    # Helm reads a file's numbers as floats.
    (file := tmp_path / "values.yaml").write_text(f"minReadySeconds: {seconds}")
    documents = parse(render("ticketing", "prod", *REQUIRED, "--values", str(file)))
    assert probes_of(documents)["readinessProbe"] == f"/readyz?wait_for_peers_s={seconds}"
    assert readiness_delay_of(documents) == seconds


def test_a_new_pod_stays_unready_until_the_clients_dns_has_forgotten_the_old_one() -> None:
    """CoreDNS keeps an answer for 30 s. A faster rollout leaves a client with no right address."""
    for documents in (rendered(), parse(MANIFEST.read_text())):
        assert readiness_delay_of(documents) == 40


def test_the_manual_waits_for_pods_longer_than_they_stay_unready() -> None:
    """`kubectl wait` gives up after 30 s by default."""
    waits = re.findall(
        r"kubectl .* wait --for=condition=Ready .*",
        (CHART.parents[1] / "docs/kubernetes.md").read_text("utf-8"),
    )
    assert waits
    assert all("--timeout 5m" in command for command in waits), waits


def readiness_delay_of(documents) -> int:
    (container,) = spec_of(documents)["template"]["spec"]["containers"]
    return container["readinessProbe"].get("initialDelaySeconds", 0)


def constraint(key: str, when: str) -> list[str]:
    fields = ("maxSkew=2", f"topologyKey={key}", f"whenUnsatisfiable={when}")
    return [f"topologySpreadConstraints[0].{field}" for field in fields]


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ([], [(HOST, HARD, 1), (ZONE, SOFT, 1)]),
        ([f"spread={SOFT}"], [(HOST, SOFT, 1)]),
        (constraint(ZONE, HARD), [(HOST, HARD, 1), (ZONE, HARD, 2)]),
        (constraint(HOST, HARD), [(ZONE, SOFT, 1), (HOST, HARD, 2)]),
        (constraint(HOST, SOFT), [(HOST, SOFT, 2)]),
        (constraint("rack", SOFT), [(HOST, HARD, 1), (ZONE, SOFT, 1), ("rack", SOFT, 2)]),
    ],
)
def test_a_constraint_replaces_ours_with_the_same_key(values: list[str], expected: list) -> None:
    spec = spec_of(rendered(*values))
    found = spec["template"]["spec"]["topologySpreadConstraints"]
    assert [(it["topologyKey"], it["whenUnsatisfiable"], it["maxSkew"]) for it in found] == expected
    assert all(it["labelSelector"] == spec["selector"] for it in found)


def test_a_constraint_keeps_its_own_selector() -> None:
    own = "topologySpreadConstraints[0].labelSelector.matchLabels.team=a"
    pod = spec_of(rendered(*constraint(ZONE, HARD), own))["template"]["spec"]
    assert pod["topologySpreadConstraints"][-1]["labelSelector"] == {"matchLabels": {"team": "a"}}


def test_labels_and_annotations_change_only_the_pods() -> None:
    documents, expected = (
        rendered(
            r"podLabels.team=a,podLabels.app\.kubernetes\.io/name=ticketing",
            r"podAnnotations.note=a: #b,podAnnotations.prometheus\.io/scrape=no",
        ),
        rendered(),
    )
    metadata = spec_of(expected)["template"]["metadata"]
    metadata["labels"]["team"] = "a"
    metadata["annotations"] |= {"note": "a: #b", "prometheus.io/scrape": "no"}
    assert documents == expected


def test_the_platform_may_choose_the_user_and_the_groups() -> None:
    expected = rendered()
    context = spec_of(expected)["template"]["spec"]["securityContext"]
    assert [context.pop(name) for name in ("runAsUser", "runAsGroup", "fsGroup")] == [10001] * 3
    assert rendered("platformChoosesUser=true") == expected
    assert "10001" not in str(expected)


@pytest.mark.parametrize("name", ["kubernetes.yaml", "kubernetes-admin.yaml"])
def test_the_manifests_say_how_to_let_the_platform_choose(name: str) -> None:
    text = MANIFEST.with_name(name).read_text()
    assert "On OpenShift, delete the three lines that end in 10001." in text
    edited, deleted = re.subn(r"(?m)^.*10001\n", "", text)
    assert deleted == 3
    documents = parse(edited)
    pods = of_kind("Pod", documents) or [spec_of(documents)["template"]]
    node = spec_of(rendered("platformChoosesUser=true"))["template"]["spec"]
    assert [pod["spec"]["securityContext"] for pod in pods] == [node["securityContext"]]


@pytest.mark.parametrize(
    "label",
    ["app.kubernetes.io/name", "app.kubernetes.io/instance", "apps.kubernetes.io/pod-index"],
)
def test_a_label_that_identifies_the_pods_is_fixed(label: str) -> None:
    done = helm(
        "template", str(CHART), *REQUIRED, "--set-json", f'podLabels={{"{label}": "other"}}'
    )
    assert f"podLabels can't change {label}" in done.stderr


def test_pods_listen_on_ipv4_and_ipv6() -> None:
    found = variables_of(rendered())
    for name in LISTEN:
        assert [each.host for each in parse_addresses(found[name])] == ["0.0.0.0", "::"]
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6")
    (port,) = free_ports(1)
    listen = found["TICKETING_LISTEN"].replace("5225", str(port))
    with ServerProcess(SECRET, listen=listen, restart_grace="0", allow_plaintext="on"):
        for host in ("127.0.0.1", "[::1]"):
            expect_lock(f"ticketing://{host}:{port}", SECRET)


def test_pods_start_on_a_kernel_without_ipv6(monkeypatch: pytest.MonkeyPatch) -> None:
    found = variables_of(rendered())

    def refuse(family: int) -> None:
        raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")

    monkeypatch.setattr(socket, "socket", refuse)
    for name in LISTEN:
        assert [each.host for each in parse_addresses(found[name])] == ["0.0.0.0"]
    assert [each.host for each in parse_addresses("[::]:5225")] == ["::"]


def test_each_node_gets_an_external_service_and_a_name_in_the_certificate() -> None:
    documents = rendered(
        "external.addresses={a.example:30001,192.0.2.1:30002,[2001:db8::1]:30003}",
        "external.serviceType=NodePort",
        "tls.issuer.name=our-ca",
    )
    services = [each["spec"] for each in of_kind("Service", documents) if "type" in each["spec"]]
    assert {
        each["selector"]["statefulset.kubernetes.io/pod-name"]: each["ports"][0]["nodePort"]
        for each in services
    } == {"ticketing-0": 30001, "ticketing-1": 30002, "ticketing-2": 30003}
    (certificate,) = of_kind("Certificate", documents)
    assert "a.example" in certificate["spec"]["dnsNames"]
    assert certificate["spec"]["ipAddresses"] == ["192.0.2.1", "2001:db8::1"]
    done = helm("template", str(CHART), *REQUIRED, "--set", "external.addresses={a.example:1}")
    assert "one host:port for each of the 3 nodes" in done.stderr


@pytest.mark.parametrize("is_reachable", [True, False])
def test_clients_outside_find_the_leader(is_reachable: bool, tmp_path: Path) -> None:
    """They follow an external address, or try all forwarded ports if the address is useless."""
    addresses = loopback_addresses(3)
    external = ",".join(f"{address}:{5225 if is_reachable else 1}" for address in addresses)
    documents = rendered(f"external.addresses={{{external}}}", "restartGrace=0s")
    nodes = variables_of(documents)["TICKETING_CLUSTER"].split(",")
    assert [node.partition("/")[2] for node in nodes] == external.split(",")
    (tmp_path / "clients").write_text(SECRET)
    (tmp_path / "nodes").write_text(SECRET[::-1])
    with running(nodes_of(documents, addresses, {"ticketing-secrets": tmp_path}, tmp_path)):
        for first in range(3):
            hosts = [addresses[first]] if is_reachable else addresses[first:] + addresses[:first]
            url = f"ticketing://{','.join(f'{host}:5225' for host in hosts)}"
            expect_lock(url, SECRET, connect_for=START_TIMEOUT_S)
