"""Fixtures for the tests of the admin commands."""

from collections.abc import Iterator

import pytest
from ticketing_server.testing import Certificates, make_certificates

from tests.patience import wait_until_ready
from tests.programs.servers import ADMIN, Server


@pytest.fixture
def server(program: list[str], mode: dict[str, str]) -> Iterator[Server]:
    with Server(program, **ADMIN, **mode) as running:
        wait_until_ready(running)
        yield running


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return make_certificates(tmp_path_factory.mktemp("certificates"))
