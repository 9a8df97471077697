"""Provides the hosts and the reader for the tests of the runbooks."""

import os
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from hosts import PROGRAMS, TICKETINGD, Setup, Site
from runbooks import Reader

from tools.builds import ticketingd_build


@pytest.fixture(scope="session")
def daemon() -> Path:
    """The program ticketingd. The variable TICKETINGD names a build to use."""
    try:
        return Path(ticketingd_build.ticketingd_path())
    except SystemExit as missing:
        pytest.skip(str(missing))


@pytest.fixture
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Site]:
    """The hosts. They run ticketingd, unless the test names its setups with `runbooks.on`."""
    setup = getattr(request, "param", Setup(TICKETINGD))
    if os.geteuid() != 0:
        pytest.skip("hosts with their own network and /etc need root")
    if missing := [program for program in PROGRAMS if shutil.which(program) is None]:
        pytest.skip(f"these programs are missing: {', '.join(missing)}")
    with closing(Site(tmp_path, setup, request.getfixturevalue("daemon"))) as made:
        yield made


@pytest.fixture
def reader() -> Reader:
    return Reader()
