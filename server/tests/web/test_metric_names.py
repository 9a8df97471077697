"""Checks that the Python server has exactly the metrics of the spec."""

from pathlib import Path

from ticketing_server.dispatcher.interface import Counters
from ticketing_server.driver.node_driver import NodeDriver
from ticketing_server.protocol.limits import Limits
from ticketing_server.settings.load import gather, load
from ticketing_server.table.reports import Histogram
from ticketing_server.web.metrics import CountersCollector, ServerState
from ticketing_spec import load_spec


def test_every_metric_is_in_the_spec_and_no_other(tmp_path: Path) -> None:
    counters = Counters(hold=Histogram((1,), [0, 0]), wait={"granted": Histogram((1,), [0, 0])})
    state = ServerState("0", "python", Limits(), certificate_expiry_unix_s={"server": 0.0})
    counters.secret_connections = {"blue": 0}
    state.reload_failing = lambda: {"tls": False}
    settings = load(gather({"data-dir": [str(tmp_path)]}, {}))
    state.driver = NodeDriver(settings, lambda *event: None, lambda code, reason: None)
    made = {
        family.name + ("_total" if family.type == "counter" else ""): family.type
        for family in CountersCollector(lambda: counters, state).collect()
    }
    assert {metric.name: metric.type for metric in load_spec().metrics} == made
