"""Checks that every copy of an acquiring method takes the same options as `Client`.

Each client, fake and interface spells out its parameters, because editors and `help` would show
shared ones only as `**options`.
"""

import inspect
from collections.abc import Callable
from types import ModuleType

import pytest
import ticketing
import ticketing.sync
from ticketing.testing import FakeClient, FakeSyncClient

METHODS = ("acquire", "acquire_set", "try_acquire", "adopt")
SHARING = ("limit", "shared")


def parameters(function: Callable[..., object]) -> list[inspect.Parameter]:
    """Return all parameters but `cancel`, which only blocking calls need."""
    return [it for it in inspect.signature(function).parameters.values() if it.name != "cancel"]


@pytest.mark.parametrize("name", METHODS)
@pytest.mark.parametrize("client", [ticketing.sync.Client, FakeClient, FakeSyncClient])
def test_clients_take_the_same_parameters(client: type, name: str) -> None:
    assert parameters(getattr(client, name)) == parameters(getattr(ticketing.Client, name))


@pytest.mark.parametrize("name", METHODS)
@pytest.mark.parametrize("api", [ticketing, ticketing.sync], ids=["asyncio", "sync"])
def test_interfaces_differ_only_in_sharing(api: ModuleType, name: str) -> None:
    every = parameters(getattr(ticketing.Client, name))
    exclusive = [parameter for parameter in every if parameter.name not in SHARING]
    assert parameters(getattr(api.ClientLike, name)) == exclusive
    sharing = exclusive if name == "acquire_set" else every
    assert parameters(getattr(api.SharingClientLike, name)) == sharing


@pytest.mark.parametrize("name", ["acquire", "acquire_sync"])
def test_tracing_takes_the_same_options(name: str) -> None:
    otel = pytest.importorskip("ticketing.otel", reason="opentelemetry-api isn't installed")
    assert parameters(getattr(otel, name))[2:] == parameters(ticketing.Client.acquire)[2:]
