"""Runs a real Prometheus in the office, set up as docs/operate/monitoring.md says."""

from __future__ import annotations

import json
import re
import shutil
import time
from collections.abc import Callable
from typing import Any

import pytest
import yaml
from hosts import WAIT_S, Site, eventually
from runbooks import Reader

from tools.builds.environments import ROOT

MONITORING = ROOT / "deploy/monitoring"
ALERT_S = 150
"""The longest time that an alert about a stop in grants needs, with the page's scrape interval."""


def rules() -> dict[str, dict[str, Any]]:
    """Return every shipped alert by name."""
    files = [yaml.safe_load(file.read_text()) for file in MONITORING.glob("*.yaml")]
    groups = [group for file in files for group in file["groups"]]
    return {rule["alert"]: rule for group in groups for rule in group["rules"]}


class Prometheus:
    """Scrapes the site's three nodes. It ends with the office."""

    def __init__(self, site: Site, reader: Reader, *more_files: str) -> None:
        if shutil.which("prometheus") is None:
            pytest.skip("no prometheus in PATH (./nox -s toolchains)")
        self._office, self._reader = site.office, reader
        (block,) = reader.blocks("monitoring.md#alerts")
        config = yaml.safe_load(reader.use(block))
        config["rule_files"] += more_files
        for name in config["rule_files"]:
            shutil.copy(MONITORING / name, site.office.home)
        (site.office.home / "prometheus.yml").write_text(yaml.safe_dump(config))
        site.office.run("prometheus --config.file prometheus.yml --storage.tsdb.path samples"
                        " --web.listen-address 127.0.0.1:9090 > prometheus.log 2>&1 &")  # fmt: skip
        self.wait_for("count(count_over_time(ticketing_ready[5m]) >= 2) == 3")

    def _get(self, path: str, query: str = "") -> Any:
        curl = f"curl --fail -sG --data-urlencode 'query={query}' 127.0.0.1:9090/api/v1/{path}"
        done = self._office.attempt(curl)
        return None if done.returncode else json.loads(done.stdout)["data"]

    def wait_for(self, query: str) -> None:
        """Wait until a query has a result."""
        eventually(lambda: (self._get("query", query) or {}).get("result"), query)

    def loaded(self) -> set[str]:
        return {rule["name"] for group in self._get("rules")["groups"] for rule in group["rules"]}

    def fired(self, severity: str = ".*") -> set[str]:
        """Return the alerts that have fired at any time."""
        query = f'count_over_time(ALERTS{{alertstate="firing", severity=~"{severity}"}}[1h])'
        return {each["metric"]["alertname"] for each in self._get("query", query)["result"]}

    def _firing(self, names: str) -> list[Any]:
        alerts = [each for each in self._get("alerts")["alerts"] if each["state"] == "firing"]
        return [each for each in alerts if re.fullmatch(names, each["labels"]["alertname"])]

    def _wait(self, holds: Callable[[], Any], what: str) -> Any:
        began_s = time.monotonic()
        while not (found := holds()):
            assert time.monotonic() < began_s + ALERT_S + WAIT_S, (what, self._get("alerts"))
            time.sleep(2)
        print(f"{what} after {time.monotonic() - began_s:.0f} s")
        return found

    def expect(self, names: str) -> dict[str, str]:
        """Wait until an alert that matches the pattern fires, and return its annotations."""
        alert, *_ = self._wait(lambda: self._firing(names), f"{names} fires")
        self._reader.saw(alert["labels"]["alertname"])
        print(alert["labels"]["alertname"], alert["annotations"]["summary"])
        annotations: dict[str, str] = alert["annotations"]
        return annotations

    def expect_end(self, names: str) -> None:
        self._wait(lambda: not self._firing(names), f"{names} ends")
