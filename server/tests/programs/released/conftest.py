"""Provides the last release's ticketingd."""

import pytest

from tools.builds import released_ticketingd


@pytest.fixture
def old() -> list[str]:
    try:
        return [str(released_ticketingd.build())]
    except SystemExit as missing:
        pytest.skip(str(missing))
