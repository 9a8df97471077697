"""A pytest plugin that names each failed test at once, since a killed run has no summary."""

import pytest


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.failed:
        print(f"\nFAILED {report.nodeid}", flush=True)
