"""Fixtures for the server's tests."""

from collections.abc import Iterator
from importlib import import_module

import pytest
from hypothesis import HealthCheck, settings

# gRPC reads this package's environment variables when it is imported.
import_module("ticketing_server.admin")
pytest.register_assert_rewrite("tests.programs")
pytest.register_assert_rewrite(
    "tests.driver.loop_server",
    "tests.table.command_rig",
    "tests.table.frame_rig",
    "tests.table.model_machine",
    "tests.table.sharing_machine",
)
# Outside CI, Hypothesis would fail a test for being slow, as any test is on a busy machine.
settings.register_profile(
    "untimed", settings.default, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("untimed")


@pytest.fixture(scope="module", params=["fast", "no_fast_path"])
def fast_path(request: pytest.FixtureRequest) -> Iterator[None]:
    """Run a module's tests twice: with the Python table's fast path, and without it."""
    with pytest.MonkeyPatch.context() as patch:
        if request.param == "no_fast_path":
            patch.setattr(
                "ticketing_server.table.python.fast_path.execute_runs",
                lambda table, runs, now, _: table._execute_runs(runs, now),
            )
        yield
