"""Tests both clients in programs that give them only occasional turns."""

import asyncio
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import ticketing
from programs import run_program
from ticketing_server.testing import Certificates, ServerProcess, free_ports, make_certificates
from waiting import UNIT

pytestmark = pytest.mark.slow

KEEPALIVE_S = max(1, round(UNIT))


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return make_certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def url(certificates: Certificates) -> Iterator[str]:
    """A server with TLS, whose connections need the most turns."""
    with ServerProcess(
        keepalive=f"{KEEPALIVE_S}s",
        tls_cert=str(certificates.server_cert),
        tls_key=str(certificates.server_key),
    ) as server:
        yield f"ticketings://127.0.0.1:{server.address[1]}"


@pytest.fixture(autouse=True)
def _authority(certificates: Certificates, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TICKETING_CA_FILE", str(certificates.ca))


@pytest.fixture(params=["asyncio", "uvloop"])
def run(request: pytest.FixtureRequest) -> Callable[..., Any]:
    if request.param != "uvloop subclass":
        return pytest.importorskip(request.param).run  # type: ignore[no-any-return]
    uvloop = pytest.importorskip("uvloop")
    return partial(uvloop.run, loop_factory=type("OwnLoop", (uvloop.Loop,), {}))


async def step(seconds: float) -> None:
    """Block the event loop, and then let it turn once."""
    time.sleep(seconds)
    await asyncio.sleep(0)


def test_a_job_that_works_in_blocking_steps_keeps_its_connection(
    url: str, run: Callable[..., Any]
) -> None:
    """REQ-HOST-TURNS: each step takes longer than the keep-alive interval."""
    events: list[str] = []

    async def main() -> None:
        async with (
            ticketing.connect(url, on_event=lambda event: events.append(event.kind)) as client,
            client.acquire("steps", lease=9 * KEEPALIVE_S),
        ):
            for _ in range(8):
                await step(1.1 * KEEPALIVE_S)

    run(main())
    assert "disconnected" not in events


@pytest.mark.parametrize("run", ["asyncio", "uvloop", "uvloop subclass"], indirect=True)
def test_a_job_that_works_in_long_steps_keeps_its_lock(run: Callable[..., Any]) -> None:
    """REQ-HOST-TURNS: two steps exceed the idle timeout, so the client may have to reconnect."""
    events: list[str] = []

    async def main(url: str) -> None:
        async with (
            ticketing.connect(url, on_event=lambda event: events.append(event.kind)) as client,
            client.acquire("k", lease=17),
        ):
            for _ in range(9):
                await step(2)

    with ServerProcess(keepalive="1s") as server:
        run(main(server.url))
    if run is not asyncio.run:  # uvloop reconnects too slowly, so its pings must be in time
        assert "disconnected" not in events


def test_a_client_connects_between_blocking_steps(url: str, run: Callable[..., Any]) -> None:
    """REQ-HOST-TURNS REQ-HOST-STALL: with two endpoints, it has a second for the greeting.

    Only the welcome shows that a server is a single one, so that error means a whole handshake.
    """

    async def main() -> None:
        both = f"{url},{url.replace('127.0.0.1', 'localhost')}"
        opening = asyncio.ensure_future(ticketing.connect(both))
        while not opening.done():
            await step(0.7)
        first_failure = str(opening.exception()).split(";")[0]
        assert "it is a single server" in first_failure

    run(main())


@pytest.mark.usefixtures("close_releases")
def test_close_reconnects_and_releases_between_blocking_steps(
    certificates: Certificates, run: Callable[..., Any], tmp_path: Path
) -> None:
    """REQ-SHUT-BOUND REQ-SHUT-OFFLINE"""

    async def main(server: ServerProcess) -> None:
        url = f"ticketings://127.0.0.1:{server.address[1]}"
        client = await ticketing.connect(url)
        ticket = await client.acquire("k", lease=600)
        server.kill()
        server.start()
        closing = asyncio.ensure_future(client.close())
        while not closing.done():
            await step(0.4)
        async with ticketing.connect(url) as other:
            assert await other.try_acquire(ticket.key)

    with ServerProcess(
        listen=f"127.0.0.1:{free_ports(1)[0]}",
        data_dir=str(tmp_path / "data"),
        tls_cert=str(certificates.server_cert),
        tls_key=str(certificates.server_key),
    ) as server:
        run(main(server))


@pytest.mark.usefixtures("close_releases")
def test_a_try_is_written_and_answered_after_a_blocking_step(
    url: str, run: Callable[..., Any]
) -> None:
    """REQ-HOST-STALL"""

    async def main() -> None:
        async with ticketing.connect(url, reply_timeout=KEEPALIVE_S) as client:
            trying = asyncio.ensure_future(client.try_acquire("try"))
            await asyncio.sleep(0)
            await step(1.5 * KEEPALIVE_S)
            assert await trying

    run(main())


def test_a_blocking_client_connects_while_another_thread_holds_the_gil(url: str) -> None:
    """REQ-HOST-STALL: the stall begins between the connection and its TLS handshake."""
    program = """
        import ctypes
        import ticketing.sync
        from ticketing._driver import thread

        def new_socket(*arguments, new_socket=thread.new_socket):
            ctypes.PyDLL(None).sleep(4)
            return new_socket(*arguments)

        thread.new_socket = new_socket
        ticketing.sync.connect().close()
    """
    run_program(program, url)
