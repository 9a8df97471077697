"""Runs a real Prometheus on the client host, set up as docs/operate/monitoring.md says.

Its intervals, and the durations in its rules, are divided by `SPEED`. deploy/tests/test_alerts.py
checks the rules with their real durations.
"""

import json
import re
import shutil
from collections.abc import Callable, Sequence
from typing import Any

import pytest
import yaml
from hosts import WAIT_S, Host, Site, eventually
from runbooks import Reader
from ticketing_conformance.time_scale import TIME_SCALE

from tools.builds.environments import ROOT

MONITORING = ROOT / "deploy/monitoring"
SPEED = max(1, 3 / TIME_SCALE)
"""The servers' times don't scale, and the shortest `for` must still outlast an election."""
ALERT_S = 150 / SPEED
"""The longest time that an alert about a stop in grants needs."""
_DURATION = re.compile(r"(for: |_interval: |offset |\[)(\d+)([smhd])\b")
_UNIT_MS = {"s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


def faster(text: str) -> str:
    """Return a configuration or a file of rules, with its durations divided by `SPEED`."""
    return _DURATION.sub(lambda it: f"{it[1]}{int(it[2]) * _UNIT_MS[it[3]] / SPEED:.0f}ms", text)


def rules() -> dict[str, dict[str, Any]]:
    """Return every shipped alert by name."""
    files = [yaml.safe_load(file.read_text()) for file in MONITORING.glob("*.yaml")]
    groups = [group for file in files for group in file["groups"]]
    return {rule["alert"]: rule for group in groups for rule in group["rules"] if "alert" in rule}


class Prometheus:
    """Scrapes the site's three nodes. It ends with the client host."""

    def __init__(self, site: Site, reader: Reader) -> None:
        if shutil.which("prometheus") is None:
            pytest.skip("no prometheus in PATH (./nox -s toolchains)")
        self._client_host = site.client_host
        (block,) = reader.blocks("monitoring.md#alerts")
        config = yaml.safe_load(faster(reader.use(block)))
        for name in config["rule_files"]:
            (site.client_host.home / name).write_text(faster((MONITORING / name).read_text()))
        self._config = config
        (site.client_host.home / "prometheus.yml").write_text(yaml.safe_dump(config))
        site.client_host.run(
            "prometheus --config.file prometheus.yml --storage.tsdb.path samples"
            " --web.listen-address 127.0.0.1:9090 > prometheus.log 2>&1 & echo $! > prometheus.pid"
        )
        self.wait_for("count(count_over_time(ticketing_ready[5m]) >= 2) == 3")

    def scrape(self, hosts: Sequence[Host]) -> None:
        """Replace the targets, as service discovery would."""
        (job,) = self._config["scrape_configs"]
        job["static_configs"] = [{"targets": [f"{host.name}:5228" for host in hosts]}]
        (self._client_host.home / "prometheus.yml").write_text(yaml.safe_dump(self._config))
        self._client_host.run("kill -HUP $(cat prometheus.pid)")

    def _get(self, path: str, query: str = "") -> Any:
        curl = f"curl --fail -sG --data-urlencode 'query={query}' 127.0.0.1:9090/api/v1/{path}"
        done = self._client_host.attempt(curl)
        return None if done.returncode else json.loads(done.stdout)["data"]

    def wait_for(self, query: str) -> None:
        """Wait until a query has a result."""
        self._wait(lambda: (self._get("query", query) or {}).get("result"), query)

    def wait_for_rules(self) -> None:
        """Wait until each group of rules has seen the samples so far."""

        def evaluations() -> set[tuple[str, str]]:
            return {(it["name"], it["lastEvaluation"]) for it in self._get("rules")["groups"]}

        before = evaluations()
        self._wait(lambda: before.isdisjoint(evaluations()), "the rules are evaluated")

    def active(self) -> set[str]:
        """Return the alerts that are pending or firing."""
        return {each["labels"]["alertname"] for each in self._get("alerts")["alerts"]}

    def loaded(self) -> set[str]:
        groups = self._get("rules")["groups"]
        return {it["name"] for group in groups for it in group["rules"] if it["type"] == "alerting"}

    def fired(self, severity: str = ".*") -> set[str]:
        """Return the alerts that have fired at any time."""
        query = f'count_over_time(ALERTS{{alertstate="firing", severity=~"{severity}"}}[1h])'
        return {each["metric"]["alertname"] for each in self._get("query", query)["result"]}

    def _firing(self, names: str) -> list[Any]:
        alerts = [each for each in self._get("alerts")["alerts"] if each["state"] == "firing"]
        return [each for each in alerts if re.fullmatch(names, each["labels"]["alertname"])]

    def _wait(self, holds: Callable[[], Any], what: str) -> Any:
        return eventually(
            holds, lambda: (what, self._get("alerts")), wait_s=ALERT_S + WAIT_S, every_s=1
        )

    def expect(self, names: str) -> dict[str, str]:
        """Wait until an alert that matches the pattern fires, and return its annotations."""
        alert, *_ = self._wait(lambda: self._firing(names), f"{names} fires")
        annotations: dict[str, str] = alert["annotations"]
        return annotations

    def expect_end(self, names: str) -> None:
        self._wait(lambda: not self._firing(names), f"{names} ends")
