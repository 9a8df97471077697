"""Runs every test of the reference's cluster nodes against ticketingd, except `left_out.toml`.

The tests are found in the source, so a new one runs here too. Each file becomes a class.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from ticketing_server.testing import ServerProcess, ServerThread, running_cluster

from tests.programs.clients import test_teams
from tests.programs.cluster import test_snapshot_transfers as transfers
from tests.programs.durable_servers import outrun_the_trailing_log
from tests.programs.node_tests import REFERENCE, is_left_out, node_tests
from tests.programs.reference_tests import InsteadOfThread, as_class
from tools.release.fixtures import SETTINGS, access_settings

pytestmark = pytest.mark.slow


def reused_classes() -> Iterator[type]:
    by_file: dict[str, list[str]] = {}
    for test in node_tests():
        if not is_left_out(test):
            file, _, name = test.partition("::")
            by_file.setdefault(file, []).append(name)
    return (as_class(*each) for each in by_file.items())


globals().update({made.__name__: made for made in reused_classes()})


@pytest.fixture(scope="module", autouse=True)
def _choose_ticketingd(program: str) -> Iterator[None]:
    def close(server: ServerProcess, close=ServerProcess.close) -> None:
        log = server.log if server._log_path.exists() else ""
        close(server)
        print(log, file=sys.__stderr__)  # pytest shows it if the test fails.
        assert "panicked" not in log

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ServerProcess, "command", staticmethod(lambda: [program]))
        patch.setattr(ServerProcess, "close", close)
        patch.setattr(ServerThread, "start", lambda _: pytest.fail("this is a Python server"))
        for module in list(sys.modules.values()):
            is_reference = REFERENCE in Path(vars(module).get("__file__") or "").parents
            if is_reference and hasattr(module, "ServerThread"):
                patch.setattr(module, "ServerThread", InsteadOfThread)
        yield


@pytest.fixture(autouse=True)
def _keep_the_real_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """The tests of snapshots lower the Python node's limits. Here, they exceed the real ones."""

    def stored_snapshot(leader: ServerProcess, folder: Path, take=transfers.stored_snapshot):
        outrun_the_trailing_log(leader)
        return take(leader, folder)

    monkeypatch.setattr(transfers, "stored_snapshot", stored_snapshot)
    monkeypatch.setattr(transfers, "TRICKLE_S", 20.0)


class TestReleased(globals()["TestReleased"]):
    @pytest.fixture
    def settings(self, commit: str, tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
        settings = SETTINGS | access_settings(commit, tmp_path_factory.mktemp("access"))
        return {name: value for name, value in settings.items() if name != "engine"}


class TestTeams(globals()["TestTeams"].TestEveryServer):
    @pytest.fixture
    def launch(self) -> test_teams.Launch:
        def launch(stack, settings: dict[str, str]) -> ServerProcess:
            cluster = stack.enter_context(running_cluster(**settings))
            return cluster.nodes[cluster.leader(unanimous=True)]

        return launch
