"""Tests the alert rules and the dashboard.

They may refer only to metrics, labels and label values that the server exports.
"""

import json
import re
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
import ticketing.sync
import yaml
from containers import DEPLOY, IMAGES, local_program
from prometheus_client.parser import text_string_to_metric_families
from ticketing_conformance.polling import eventually
from ticketing_server.testing import (
    ClusterProcesses,
    ServerProcess,
    make_certificates,
)

pytestmark = pytest.mark.xdist_group("monitoring")
MONITORING = DEPLOY / "monitoring"
METRIC = re.compile(r"(?<![\w:])((?:ticketing|process)_\w+)(?:\{([^}]*)\})?")
MATCHER = re.compile(r'(\w+)(=~?)"([^"]*)"')
type Labels = dict[str, str]
type Exported = dict[str, list[Labels]]


def rules() -> Iterator[dict[str, Any]]:
    for file in MONITORING.glob("*.yaml"):
        for group in yaml.safe_load(file.read_text())["groups"]:
            yield from group["rules"]


def alerts() -> Iterator[tuple[str, str]]:
    for rule in rules():
        yield rule.get("alert") or rule["record"], rule["expr"]


def panels() -> Iterator[tuple[str, str]]:
    for panel in json.loads((MONITORING / "grafana-dashboard.json").read_text())["panels"]:
        for target in panel.get("targets", ()):
            yield panel["title"], target["expr"]


@pytest.fixture(scope="module", params=IMAGES)
def exported(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Exported:
    """Return the metrics of servers on which nothing has gone wrong yet.

    Prometheus misses the first increase of a series that appears only with that increase.
    """
    folder = tmp_path_factory.mktemp("servers")
    made = make_certificates(folder)
    single = ServerProcess(tls_cert=str(made.server_cert), tls_key=str(made.server_key))
    servers = [single, *ClusterProcesses(folder).nodes]
    # Only a leader exports the first, and the second takes a few seconds to measure.
    late = {"ticketing_raft_peer_lag_entries", "ticketing_raft_peer_round_trip_seconds"}
    found: Exported = {}

    def scrape() -> bool:
        for server in servers:
            for family in text_string_to_metric_families(server.get("/metrics")):
                for sample in family.samples:
                    found.setdefault(sample.name, []).append(sample.labels)
        return late <= found.keys()

    with ExitStack() as stack:
        for server in servers:
            server.program = [str(local_program(request.param))]
            stack.enter_context(server)
        tls = ticketing.sync.TlsOptions(ca_file=made.ca)
        stack.enter_context(ticketing.sync.connect(single.url, tls=tls))
        eventually(scrape, "a leader has measured its round trips", every_s=0.5)
    return found


def problems(expression: str, exported: Exported) -> Iterator[str]:
    """Check the metrics and label values that a Prometheus expression refers to.

    Yield an error for each one that the server doesn't export.
    """
    for name, selector in METRIC.findall(expression):
        if name not in exported:
            yield f"no metric {name}"
            continue
        # Ignore the labels that Prometheus adds.
        wanted = [
            match for match in MATCHER.findall(selector) if match[0] not in ("job", "instance")
        ]
        assert all(operator == "=" for _, operator, _ in wanted)
        if not any(
            all(labels.get(label) == value for label, _, value in wanted)
            for labels in exported[name]
        ):
            yield f"no {name} with {wanted}"


@pytest.mark.parametrize("source", [alerts, panels])
def test_every_expression_finds_its_metrics(source: Any, exported: Exported) -> None:
    expressions = list(source())
    assert len(expressions) > 10
    found = [f"{title}: {why}" for title, text in expressions for why in problems(text, exported)]
    assert not found


def test_a_metric_or_label_that_nobody_exports_is_found(exported: Exported) -> None:
    assert list(problems("max(ticketing_no_such) > 0", exported)) == ["no metric ticketing_no_such"]
    assert list(problems('ticketing_grants_total{path="x", job=~"$job"}', exported))
    assert list(problems('ticketing_tickets{path="immediate"}', exported))
    assert not list(problems('ticketing_grants_total{path="handoff", job=~"$job"}', exported))


def test_labels_in_texts_are_those_of_the_expression(exported: Exported) -> None:
    """An alert's summary may only use labels that appear in its expression's result."""
    for rule in (rule for rule in rules() if "alert" in rule):
        named = set(re.findall(r"\$labels\.(\w+)", rule["annotations"]["summary"]))
        kept = re.search(r"(?:max|sum) by \(([^)]*)\)", rule["expr"])
        if kept:
            assert named <= set(kept[1].split(", ")), rule["alert"]
        else:
            (name, _), *_ = METRIC.findall(rule["expr"])
            assert named - {"instance", "job"} <= set(exported[name][0]), rule["alert"]


def test_a_number_changes_its_colour_only_where_an_alert_fires() -> None:
    """Without thresholds of its own, Grafana paints a number red from 80 on."""
    dashboard = json.loads((MONITORING / "grafana-dashboard.json").read_text())
    changes = {}
    for panel in (panel for panel in dashboard["panels"] if panel["type"] == "stat"):
        _, *steps = panel["fieldConfig"]["defaults"]["thresholds"]["steps"]
        if steps:
            changes[panel["title"]] = [step["value"] for step in steps]
    long_wait = re.search(r"> (\d+)", dict(alerts())["TicketingLongWait"])
    assert long_wait
    assert changes == {"Stuck tickets": [1], "Longest wait": [int(long_wait[1])]}
