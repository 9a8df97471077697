"""Tests the Helm chart and the manifest rendered from it.

Each must start a cluster from which clients can acquire locks.
"""

import copy
import re
from collections.abc import Iterator
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

import pytest
import ticketing.sync
import yaml
from containers import (
    TICKETINGD,
    Container,
    expect_lock,
    expect_tickets_to_survive_swaps,
    loopback_addresses,
    running,
)
from manifests import (
    CHART,
    MANIFEST,
    REQUIRED,
    current_manifest,
    helm,
    nodes_of,
    of_kind,
    parse,
    probes_of,
    render,
    rendered,
    variables_of,
)
from ticketing_server import certificates

PAGE = MANIFEST.parents[1] / "docs/kubernetes.md"
SECRETS = {"clients": "what-the-clients-of-a-test-know", "nodes": "what-the-nodes-of-a-test-know"}


def test_the_manifest_is_what_the_chart_renders() -> None:
    assert MANIFEST.read_text() == current_manifest(), "update it as manifests.py says"
    assert f" image: {TICKETINGD}:" in MANIFEST.read_text()


def test_a_mesh_is_told_not_to_wait_for_the_clients_first_bytes() -> None:
    addresses = "external.addresses={a.example:6000,b.example:6000,c.example:6000}"
    options = ("--set", addresses, "--set", "external.serviceType=LoadBalancer")
    documents = parse(render("locks", "team", *REQUIRED, *options))
    opaque = "config.linkerd.io/opaque-ports"
    (nodes,) = of_kind("StatefulSet", documents)
    assert nodes["spec"]["template"]["metadata"]["annotations"][opaque] == "5225,5227"
    services = of_kind("Service", documents)
    assert len(services) == 5
    for service in services:
        ports = [port for port in service["spec"]["ports"] if port["name"] != "http"]
        assert {port["appProtocol"] for port in ports} == {"tcp"}
        numbers = ",".join(str(port["port"]) for port in ports)
        assert service["metadata"]["annotations"][opaque] == numbers


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ("{}", None),
        ("resources: null", None),
        ("resources: {limits: {cpu: 1}}", None),
        ("resources: {limits: {memory: 200Mi}}", None),
        ("resources: {limits: {memory: 256Mi}}", "256Mi"),
        ("resources: {limits: {memory: 1.5G}}", "1.5G"),
        ("resources: {limits: {memory: 1073741824}}", "1073741824"),
        ("resources: {limits: {memory: '2e9'}}", "2000000000"),
        ("{resources: {limits: {memory: 2Gi}}, settings: {TICKETING_MAX_MEMORY: 1Gi}}", "1Gi"),
    ],
)
def test_the_servers_learn_their_memory_limit(
    values: str, expected: str | None, tmp_path: Path
) -> None:
    (file := tmp_path / "values.yaml").write_text(values)
    variables = variables_of(parse(render("locks", "team", *REQUIRED, "--values", str(file))))
    assert variables.get("TICKETING_MAX_MEMORY") == expected


def test_the_manifest_runs_a_cluster_with_tls(tmp_path: Path) -> None:
    documents = parse(MANIFEST.read_text().replace('value: "30s"', 'value: "1s"'))
    addresses = loopback_addresses(3)
    nodes = nodes_of(documents, addresses, made_secrets(tmp_path, addresses), tmp_path)
    probes = probes_of(documents)
    assert len(probes) == 3
    with running(nodes, ready=probes["readinessProbe"]):
        assert {node.status(path) for node in nodes for path in probes.values()} == {200}
        tls = ticketing.sync.TlsOptions(ca_file=tmp_path / "certs" / "ca.pem")
        for address in addresses:
            expect_lock(f"ticketings://{address}:5225", SECRETS["clients"], tls=tls)


@pytest.mark.parametrize("steps", [PAGE, MANIFEST], ids=lambda path: path.name)
def test_the_urls_in_the_steps_list_every_node_and_fit_the_certificate(steps: Path) -> None:
    text = steps.read_text("utf-8")
    (command,) = re.findall(r"ticketingd certificates .*", text)
    certified = re.findall(r"--host '?([^' ]+)", command)
    urls = re.findall(r"(ticketings?)://([\w.:,-]+\d)", text)
    advertised = re.findall(r":5227/([\w.-]+:5225)", MANIFEST.read_text())
    assert ("ticketings", ",".join(advertised)) in urls
    for scheme, endpoints in urls:
        assert scheme == "ticketings", endpoints
        for name in re.findall(r"([^,]+):\d+", endpoints):
            assert any(fnmatch(name, host) for host in certified), f"no certificate for {name}"


def made_secrets(tmp_path: Path, addresses: list[str]) -> dict[str, Path]:
    """Return a directory for each secret that the manifest's pods mount."""
    # The manifest's host names don't resolve on this machine, so the test uses loopback addresses
    # instead. Issue the certificate for those addresses.
    certificates.run([str(certs := tmp_path / "certs"), "--host", ",".join(addresses)])
    files = re.findall(r"--from-file=(\S+)=certs/(\S+)", MANIFEST.read_text())
    contents = {
        "ticketing-tls": {key: (certs / name).read_text() for key, name in files},
        "ticketing-secrets": SECRETS,
    }
    for name, values in contents.items():
        (tmp_path / name).mkdir()
        for key, value in values.items():
            (tmp_path / name / key).write_text(value)
            (tmp_path / name / key).chmod(0o440)
    return {name: tmp_path / name for name in contents}


def test_the_tickets_of_the_chart_survive_a_swap_of_the_image(tmp_path: Path) -> None:
    folder = tmp_path / "ticketing-secrets"
    folder.mkdir()
    for key, value in SECRETS.items():
        (folder / key).write_text(value)
    addresses = loopback_addresses(3)

    def nodes(image: str) -> list[Container]:
        chosen = rendered(f"image.repository=a.example/{image}", "restartGrace=0s")
        return nodes_of(chosen, addresses, {folder.name: folder}, tmp_path)

    expect_tickets_to_survive_swaps(nodes, SECRETS["clients"])


def test_helm_finds_no_mistakes() -> None:
    done = helm("lint", "--strict", str(CHART), *REQUIRED)
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize(
    ("value", "count"),
    [("nodes=3", 3), ("nodes=5", 5), ("external.addresses={a.test:1,b.test:2,c.test:3}", 3)],
)
def test_the_notes_name_every_node_and_the_secret(value: str, count: int) -> None:
    text = render("locks", "prod", *REQUIRED, "--set", value)
    options = ("--namespace", "prod", "--set", value, "--dry-run=client")
    notes = helm("install", "locks", str(CHART), *REQUIRED, *options).stdout.partition("NOTES:")[2]
    advertised = re.findall(r":5227/([\w.-]+:\d+)", text)
    assert len(advertised) == count
    assert f"  TICKETING_URL=ticketing://{','.join(advertised)}\n" in notes
    assert "get secret ticketing-secrets " in notes
    assert "A new cluster grants keys 30s after" in notes


def test_a_certificate_from_cert_manager_fits_all_names() -> None:
    options = (
        "--set",
        "tls.issuer.name=our-ca",
        "--set",
        "nodes=5",
        "--set",
        "tls.hosts={a.example}",
    )
    text = render("ticketing", "locks", *REQUIRED, *options)
    documents = parse(text)
    (certificate,) = of_kind("Certificate", documents)
    hosts = certificate["spec"]["dnsNames"]
    assert "a.example" in hosts
    names = set(re.findall(r"([\w.-]+\.svc):\d+", text))
    assert len(names) == 5
    (clients, peers) = (each["metadata"]["name"] for each in of_kind("Service", documents))
    for name in {*names, f"{clients}.locks.svc"}:
        assert any(fnmatch(name, host) for host in hosts), name
    assert all(name.endswith(f".{peers}.locks.svc") for name in names)
    (stateful,) = of_kind("StatefulSet", documents)
    volumes = {each["name"]: each for each in stateful["spec"]["template"]["spec"]["volumes"]}
    assert volumes["tls"]["secret"]["secretName"] == certificate["spec"]["secretName"]


@pytest.mark.parametrize("algorithm", ["", "ECDSA", "RSA"])
def test_cert_manager_chooses_the_key_unless_an_algorithm_is_set(algorithm: str) -> None:
    options = ["--set", f"tls.issuer.algorithm={algorithm}"] if algorithm else []
    text = render("ticketing", "locks", *REQUIRED, "--set", "tls.issuer.name=our-ca", *options)
    (certificate,) = of_kind("Certificate", parse(text))
    expected = {"algorithm": algorithm, "rotationPolicy": "Always"} if algorithm else None
    assert certificate["spec"].get("privateKey") == expected


@pytest.mark.parametrize("others", ["", ",tls.issuer.name=our-ca,tls.existing=ours"])
def test_the_chart_refuses_an_algorithm_that_it_would_ignore(others: str) -> None:
    done = helm(
        "template",
        "ticketing",
        str(CHART),
        *REQUIRED,
        "--set",
        f"tls.issuer.algorithm=ECDSA{others}",
    )
    assert done.returncode != 0
    assert "tls.issuer.algorithm applies only to" in done.stderr


def values_with_one_change() -> list[tuple[str, dict[str, Any]]]:
    """Return variants of the chart's values, each of which changes a different setting."""
    defaults = yaml.safe_load((CHART / "values.yaml").read_text())
    # Its effect depends on the running cluster: see test_chart_changes.py.
    del defaults["upgradeWithDowntime"]
    # See test_chart_choices.py.
    del defaults["tls"]["allowPlaintext"]
    others = {
        "nodes": 5,
        "access": True,
        "pullPolicy": "Always",
        "imagePullSecrets": ["x"],
        "kind": "ClusterIssuer",
        "algorithm": "ECDSA",
        "hosts": ["x.example"],
        "settings": {"TICKETING_X": "x"},
        "addresses": ["a:1", "b:1", "c:1"],
        "serviceType": "LoadBalancer",
        "annotations": {"a": "b"},
        "minReadySeconds": 0,
        "spread": "ScheduleAnyway",
        "nodeSelector": {"disk": "ssd"},
        "tolerations": [{"operator": "Exists"}],
        "affinity": {"nodeAffinity": {}},
        "topologySpreadConstraints": [
            {"maxSkew": 1, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule"}
        ],
        "platformChoosesUser": True,
        "podLabels": {"a": "b"},
        "podAnnotations": {"a": "b"},
    }

    def leaves(part: dict[str, Any], path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
        for name, value in part.items():
            if isinstance(value, dict) and value:
                yield from leaves(value, (*path, name))
            else:
                yield (*path, name)

    found = []
    for path in leaves(defaults, ()):
        changed = copy.deepcopy(defaults)
        part = changed
        for name in path[:-1]:
            part = part[name]
        part[path[-1]] = others.get(path[-1], "x")
        found.append((".".join(path), changed))
    return found


@pytest.mark.parametrize(("name", "values"), values_with_one_change())
def test_every_setting_of_the_chart_has_an_effect(
    name: str, values: dict[str, Any], tmp_path: Path
) -> None:
    fixed = [option for option in REQUIRED if name not in option]
    if name in ("tls.issuer.kind", "tls.issuer.algorithm", "tls.hosts"):
        fixed += ["--set", "tls.issuer.name=our-ca"]
    if name in ("external.serviceType", "external.annotations"):
        fixed += ["--set", "external.addresses={a:1,b:1,c:1}"]
    if name == "external.annotations":
        fixed += ["--set", "external.serviceType=NodePort"]
    changed = tmp_path / "values.yaml"
    changed.write_text(yaml.safe_dump(values))
    before = render("ticketing", "ticketing", *REQUIRED, *fixed)
    assert render("ticketing", "ticketing", "--values", str(changed), *fixed) != before


@pytest.mark.parametrize(
    "wrong",
    ["nodes=4", "node=3", "settings.MAX_LEASE=1h", "tls.issuer.kind=CA", "tls.issuer.algorithm=ec"],
)
def test_the_chart_refuses_wrong_values(wrong: str) -> None:
    done = helm("template", "ticketing", str(CHART), *REQUIRED, "--set", wrong)
    assert done.returncode != 0
    assert "values don't meet the specifications of the schema" in done.stderr
