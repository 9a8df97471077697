"""Runs the reference's tests of revocation, limits and client ids against ticketingd."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

sys.path.append(str(Path(__file__).resolve().parents[3] / "tests"))

from tests.programs.clients import test_teams

pytestmark = pytest.mark.slow


class TestTicketingd(test_teams.TestEveryServer):
    @pytest.fixture
    def launch(self, program: str) -> test_teams.Launch:
        return lambda stack, settings: test_teams.started(stack, settings, program)
