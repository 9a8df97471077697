"""Tests that stored pickles of clients load, and that a pickle gives away no secret.

Each file in `pickles` was written by the release in its name, and must never change.
"""

import copy
import inspect
import os
import pickle
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import ticketing
import ticketing.sync
from ticketing._core.urls import Endpoint
from ticketing_server.testing import ServerThread
from waiting import run

PICKLES = Path(__file__).parent / "pickles"
APIS = {"asyncio": ticketing, "sync": ticketing.sync}
SECRET = "secret-of-a-pickled-client"
RANDOM = ("client_id", "seed")

each_api = pytest.mark.parametrize("api", APIS)
each_variable = pytest.mark.parametrize("variable", ["TICKETING_SECRET", "TICKETING_SECRET_FILE"])


@pytest.fixture(scope="module")
def server() -> Iterator[ServerThread]:
    with ServerThread(SECRET) as running:
        yield running


@pytest.fixture
def provide(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Callable[[str, str], None]:
    """A function that puts a secret where the named variable leads a client."""

    def set_secret(variable: str, secret: str) -> None:
        (tmp_path / "secret").write_text(secret)
        is_file = variable.endswith("_FILE")
        monkeypatch.setenv(variable, str(tmp_path / "secret") if is_file else secret)

    return set_secret


async def result(value: Any) -> Any:
    """Return the result of a call to either kind of client."""
    return await value if inspect.isawaitable(value) else value


async def ping_and_close(client: Any) -> None:
    try:
        await result(client.ping())
    finally:
        await result(client.close())


def settings_of(client: Any) -> dict[str, Any]:
    return {name: it for name, it in client._settings._asdict().items() if name not in RANDOM}


@each_api
@pytest.mark.parametrize("protocol", ["default", "text"])
def test_a_pickle_of_1_0_0_has_the_same_settings(api: str, protocol: str) -> None:
    """A pickle has the settings by position, so removing or inserting one shifts the others."""
    client = pickle.loads((PICKLES / f"{api}-1.0.0-{protocol}.pickle").read_bytes())
    passed = "the option `secret`, not from TICKETING_SECRET or a file"
    assert settings_of(client) == {
        "endpoints": (Endpoint("lock-1", 7001), Endpoint("lock-2", 7002)),
        "label": f"pickled é;python/{ticketing.__version__}".encode(),
        "secret": SECRET.encode() if api == "sync" else b"secret-from-the-environment",
        "fingerprint": b"\xab" * 32,
        "key_prefix": b"shop/",
        "lease_ms": 11_000,
        "wait_ms": 12_000,
        "auto_extend": False,
        "connect_for_ms": 0 if api == "sync" else 14_000,
        "reply_timeout_ms": 13_000,
        "release_on_close": False,
        "observed": True,
        "unused": b"pickled__;python/1.0.0",
        "fails_offline": False,
        "secret_file": "",
        "try_timeout_ms": None,
        "secret_source": passed if api == "sync" else "TICKETING_SECRET",
        "relay_wait_ms": 0,
        "has_default_url": False,
    }
    options = client._options._asdict()
    assert options.pop("url").value == "ticketing://lock-1:7001,lock-2:7002"
    assert options.pop("secret").value == (SECRET if api == "sync" else None)
    assert options == {
        "name": "pickled é",
        "key_prefix": "shop/",
        "lease": 11,
        "wait_timeout": 12,
        "auto_extend": False,
        "tls": None,
        "fingerprint": "ab" * 32,
        "connect_for": 0 if api == "sync" else 14,
        "reply_timeout": 13,
        "release_on_close": False,
        "on_event": print,
        "client_id": None,
        "seed": None,
        "label": None,
        "lazy": api == "sync",
        "fails_offline": False,
        "try_timeout_ms": None,
        "relay_wait_ms": 0,
    }


@each_api
def test_a_pickle_of_0_8_0_gives_a_separate_client_each_time(
    server: ServerThread, api: str
) -> None:
    """The files use the text protocol, so their port and process id can be replaced."""
    data = (PICKLES / f"{api}-0.8.0.pickle").read_bytes()
    data = data.replace(b"I54321\n", b"I%d\n" % server.address[1])
    data = data.replace(b"I1234567\n", b"I%d\n" % os.getpid())
    first, second = pickle.loads(data), pickle.loads(data)
    fresh = APIS[api].connect(server.url, secret=SECRET, name="pickled", lazy=True)
    stored = {"unused": b"pickled;python/0.8.0", "release_on_close": True}
    assert settings_of(first) == settings_of(fresh) | stored

    async def main() -> None:
        try:
            ticket = await result(first.try_acquire("k"))
            assert await result(second.try_acquire("k")) is None
            await result(ticket.extend())
        finally:
            await result(first.close())
            await result(second.close())

    run(main)


def test_a_pickle_of_0_1_0_gets_the_settings_that_it_lacks(server: ServerThread) -> None:
    data = (PICKLES / "sync-0.1.0.pickle").read_bytes()
    with pickle.loads(data.replace(b"I54321\n", b"I%d\n" % server.address[1])) as client:
        client.ping()


def test_a_stored_client_that_is_pickled_again_omits_the_secret_that_it_found() -> None:
    client = pickle.loads((PICKLES / "asyncio-1.0.0-default.pickle").read_bytes())
    assert b"secret-from-the-environment" not in pickle.dumps(client)


@each_api
@each_variable
@pytest.mark.parametrize("protocol", [0, pickle.DEFAULT_PROTOCOL])
def test_an_unpickled_client_finds_its_own_secret(
    server: ServerThread,
    provide: Callable[[str, str], None],
    api: str,
    variable: str,
    protocol: int,
) -> None:
    provide(variable, "the-secret-of-the-original")
    data = pickle.dumps(APIS[api].connect(server.url, lazy=True), protocol)
    assert b"the-secret-of-the-original" not in data
    provide(variable, SECRET)
    client = pickle.loads(data)
    run(ping_and_close, client)
    assert SECRET.encode() not in pickle.dumps(client, protocol)


@each_api
@each_variable
def test_an_unpickled_client_that_finds_no_secret_says_so_in_its_first_call(
    server: ServerThread,
    provide: Callable[[str, str], None],
    monkeypatch: pytest.MonkeyPatch,
    api: str,
    variable: str,
) -> None:
    """An error in `pickle.loads` would kill a `multiprocessing` worker, and hang its pool."""
    provide(variable, SECRET)
    data = pickle.dumps(APIS[api].connect(server.url, lazy=True))
    monkeypatch.delenv(variable)
    client = pickle.loads(data)
    with pytest.raises(ticketing.InvalidArgumentError, match=f"unpickled.* came from {variable}"):
        run(ping_and_close, client)


@each_api
@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy])
def test_a_copy_within_the_process_keeps_the_secret(
    server: ServerThread, monkeypatch: pytest.MonkeyPatch, api: str, duplicate: Callable[..., Any]
) -> None:
    monkeypatch.setenv("TICKETING_SECRET", SECRET)
    client = APIS[api].connect(server.url, lazy=True)
    monkeypatch.delenv("TICKETING_SECRET")
    run(ping_and_close, duplicate(client))


@each_api
def test_a_pickle_keeps_a_secret_that_the_program_passed(
    server: ServerThread, monkeypatch: pytest.MonkeyPatch, api: str
) -> None:
    monkeypatch.setenv("TICKETING_SECRET", "another-secret")
    client = APIS[api].connect(server.url, secret=SECRET, lazy=True)
    run(ping_and_close, pickle.loads(pickle.dumps(client)))
