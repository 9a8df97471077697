"""Tests that the operator can see which nodes an upgrade waits for."""

from types import SimpleNamespace
from typing import Any

from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli import tables
from ticketing_server.admin.service import answers
from ticketing_server.admin.service.node_access import DriverNodeAccess
from ticketing_server.protocol.limits import Limits
from ticketing_server.web.health import health
from ticketing_server.web.metrics import ServerState
from ticketing_sim.program import Program

from tests.cluster.node_network import SECOND, Host
from tests.cluster.rolling_upgrade import all_but_one_upgraded, restart
from tests.programs.marks import only_python


def shown(host: Host) -> tuple[str, str]:
    """Return the console's headline, and the command's line about the table version."""
    well = SimpleNamespace(slow_sync_s=float, is_restart_grace=bool)
    driver: Any = SimpleNamespace(node=host.node, not_ready=str, health=well)
    members = DriverNodeAccess(driver, is_alone=False).cluster_info().members
    status = pb.StatusResponse(
        table_version=host.node.serving.counters().table_version,
        members=map(answers._member, members),
    )
    (line,) = [one for one in tables.status_table(status).splitlines() if "table version" in one]
    _, headline = health(ServerState("0", "python", Limits(), mode="cluster", driver=driver))
    return headline, line.removeprefix("table version").strip()


@only_python("It passes the node to the Python server's admin service and console.")
def test_a_node_that_is_old_or_down_is_named_until_the_version_rises(node_kind: Program) -> None:
    network, old = all_but_one_upgraded(node_kind)
    for host in network.hosts[:2]:
        headline, line = shown(host)
        assert headline.endswith("The upgrade waits for node 2.")
        assert line == "1; the upgrade waits for slot 2 (old release)"
    network.crash(old)
    network.run(SECOND)
    assert shown(network.leader())[1] == "1; the upgrade waits for slot 2 (not connected)"
    restart(network, old)
    network.run(10 * SECOND)
    network.crash(next(host for host in network.hosts if host is not network.leader()))
    network.run(SECOND)
    headline, line = shown(network.leader())
    assert "upgrade" not in headline
    assert line == "2"
