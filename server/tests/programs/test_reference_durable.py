"""Runs the reference's tests of a durable server against ticketingd.

The tests that are missing here are in `test_reference_cluster.py`, or reach into the Python
server's objects. The files `test_durable_*.py` cover the latter from outside.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
from ticketing_server.testing import ServerProcess

from tests.patience import WAIT_S
from tests.programs.clients import test_memory_guard as memory_guard
from tests.programs.clients import test_teams
from tests.programs.cluster import test_failover as processes
from tests.programs.cluster import test_hardship as hardship
from tests.programs.durable import test_directory_advice as advice
from tests.programs.durable import test_lost_data as lost_data
from tests.programs.reference_tests import InsteadOfThread, without

pytestmark = pytest.mark.slow


def status_from_metrics(server: ServerProcess) -> dict[str, Any]:
    """Return the part of /status that these tests read, because memory mode has no such page."""
    pattern = r'\nticketing_grants_paused_seconds{reason="(\w+)"} (\S+)'
    ((reason, left_s),) = re.findall(pattern, server.get("/metrics", WAIT_S))
    return {"grants_paused": {"reason": reason} if float(left_s) else None}


@pytest.fixture(autouse=True)
def _choose_ticketingd(program: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ServerProcess, "command", staticmethod(lambda: [program]))
    for module in (advice, lost_data, memory_guard, processes):
        monkeypatch.setattr(module, "ServerThread", InsteadOfThread)
    monkeypatch.setattr(lost_data, "status", status_from_metrics)
    limited = ["sh", "-c", f'ulimit -n {hardship.FILES} && exec "$@"', "sh", program]
    monkeypatch.setattr(hardship, "with_few_files", lambda: limited)


TestDurable = without(
    processes.TestDurable,
    "test_its_status_page_names_the_mode",
    "test_a_log_that_grows_becomes_a_snapshot",
)
TestDataDirRefused = without(
    processes.TestDataDirRefused,
    "test_one_of_another_place",
    "test_an_address_for_peers_that_is_taken_is_named",
    "test_one_that_this_user_may_not_write",
)
TestNestedDirectories = without(
    lost_data.TestNestedDirectories, "test_none_is_created_inside_or_directly_above_another"
)
TestDeletedWhileRunning = without(lost_data.TestDeletedWhileRunning, "test_a_cluster_node_exits")
TestNewData = without(
    lost_data.TestNewData,
    "test_the_banner_and_the_log_say_when_a_directory_is_new",
    "test_a_new_cluster_pauses_if_any_node_asks_for_it",
    "test_a_node_that_joins_pauses_nothing",
)
TestGraceTooShort = without(lost_data.TestGraceTooShort, "test_a_new_cluster_reports_it_too")

test_a_newer_directory = advice.test_a_node_that_was_rolled_back_is_told_to_keep_its_directory
test_the_advice_to_start_empty = advice.test_the_advice_to_start_empty_has_its_condition
test_few_descriptors = hardship.test_clients_leave_enough_descriptors_for_the_log_and_for_probes
test_no_descriptors = hardship.test_a_log_that_can_not_grow_names_the_cause


def test_clients_that_never_read(tmp_path: Path) -> None:
    memory_guard.test_clients_that_never_read_are_closed_and_a_holder_is_not(
        loop="", has_tls=False, is_durable=True, tmp_path=tmp_path
    )


class TestTeams(test_teams.TestEveryServer):
    @pytest.fixture
    def launch(self, program: str, tmp_path: Path) -> test_teams.Launch:
        data = {"data_dir": str(tmp_path / "data")}
        return lambda stack, settings: test_teams.started(stack, settings | data, program)
