"""Provides the machines. Each test gets new copies, so no test depends on another."""

import os
import platform
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tools.builds.toolchains import MACHINE_TOOLS, missing
from tools.builds.versions import lacks
from tools.machines.machine import Machine, new_debian, resumed, with_docker
from tools.machines.network import ADDRESSES, ClientHost, private_network


def pytest_collection_finish(session: pytest.Session) -> None:
    if session.config.option.setupplan or session.config.option.collectonly:
        return
    # Whoever asks for this level wants it to run, so a skip would hide too much.
    if os.geteuid() != 0 or platform.machine() != "x86_64":
        pytest.exit("the machines need root, on Linux on x86-64", 2)
    if names := [tool.name for tool in missing(MACHINE_TOOLS)]:
        pytest.exit(f"missing: {', '.join(names)}; run ./nox -s toolchains -- machines", 2)
    if reason := lacks("cargo"):
        pytest.exit(reason, 2)


@pytest.fixture
def client_host() -> Iterator[ClientHost]:
    """The clients' machine."""
    with private_network() as made:
        yield made


@pytest.fixture
def machine(client_host: ClientHost) -> Iterator[Machine]:
    """The machine a.example, with only Debian."""
    with resumed(client_host, "a", new_debian(client_host, "a")) as running:
        yield running


@pytest.fixture
def machines(client_host: ClientHost) -> Iterator[list[Machine]]:
    """Three machines with only Debian."""
    states = {name: new_debian(client_host, name) for name in ADDRESSES}
    with ExitStack() as stack:
        yield [stack.enter_context(resumed(client_host, *state)) for state in states.items()]


@pytest.fixture
def docker_host(client_host: ClientHost) -> Iterator[Machine]:
    """A machine on which Docker runs."""
    with resumed(client_host, "a", with_docker(client_host)) as running:
        yield running
