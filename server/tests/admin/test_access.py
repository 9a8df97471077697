"""Tests admin API access control, health checks and gRPC reflection.

Access control covers secrets, TLS and client certificates.
"""

import asyncio
import os
import subprocess
import sys
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc
from ticketing_conformance.polling import WAIT_S, eventually_async
from ticketing_server.reloading import files
from ticketing_server.settings.load import ADMIN_SECRET_ENV
from ticketing_server.settings.tls import TlsError
from ticketing_server.testing import Certificates, make_certificates
from ticketing_server.web.metrics import ServerState

from tests.admin.admin_client import SERVICE, Caller, Serving, calling, serving

SECRET = "a-secret-of-administration"
type Body = Callable[[Serving], Coroutine[Any, Any, None]]


def run(body: Body, env: dict[str, str] | None = None, **settings: str) -> None:
    async def bounded() -> None:
        async with asyncio.timeout(3 * WAIT_S), serving(env, **settings) as server:
            await body(server)

    asyncio.run(bounded())


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return make_certificates(tmp_path_factory.mktemp("certificates"))


def tls(certificates: Certificates, *, clients: bool = False) -> dict[str, str]:
    """Return the settings for serving the admin API with these certificates."""
    settings = {
        "admin_tls_cert": str(certificates.server_cert),
        "admin_tls_key": str(certificates.server_key),
    }
    return settings | ({"admin_tls_client_ca": str(certificates.ca)} if clients else {})


def credentials(certificates: Certificates, *, with_own: bool = False) -> grpc.ChannelCredentials:
    key, cert = (
        (certificates.client_key.read_bytes(), certificates.client_cert.read_bytes())
        if with_own
        else (None, None)
    )
    return grpc.ssl_channel_credentials(certificates.ca.read_bytes(), key, cert)


async def health(channel: grpc.aio.Channel, service: str = "") -> int:
    stub = health_pb2_grpc.HealthStub(channel)
    request = health_pb2.HealthCheckRequest(service=service)
    return int((await stub.Check(request, timeout=WAIT_S)).status)


@pytest.mark.parametrize("transport", ["tcp", "unix"])
def test_only_the_configured_secret_is_accepted(transport: str, tmp_path: Path) -> None:
    async def body(server: Serving) -> None:
        target = server.target(unix=transport == "unix")
        async with calling(target, SECRET) as caller:
            await caller.call("Status")
        async with calling(target) as caller:
            code, text = await caller.refusal("Status")
            assert code == "UNAUTHENTICATED"
            assert "try: --secret-file FILE" in text
            # Unauthenticated streaming calls are also rejected, before any data is streamed.
            assert (await caller.refusal("TakeSnapshot"))[0] == "UNAUTHENTICATED"
            assert (await caller.refusal("Drain"))[0] == "UNAUTHENTICATED"
        async with calling(target, "another-secret-of-it") as caller:
            code, text = await caller.refusal("Status")
            assert code == "UNAUTHENTICATED"
            assert "wrong secret" in text
        assert not server.service.stop_asked.is_set()
        log = "".join(server.lines)
        assert "warning admin_denied call=/ticketing.admin.v1.Admin/Status peer=" in log
        assert SECRET not in log
        assert "another-secret" not in log

    listen = f"unix:{tmp_path / 'admin'}" if transport == "unix" else "127.0.0.1:0"
    run(body, {ADMIN_SECRET_ENV: SECRET}, admin_listen=listen)


def test_a_secret_over_tls_is_named_in_the_log(certificates: Certificates, tmp_path: Path) -> None:
    path = tmp_path / "secrets"
    path.write_text(f"ops {SECRET}\n")

    async def body(server: Serving) -> None:
        async with calling(server.target(), SECRET, credentials(certificates)) as caller:
            await caller.call("Drain")
        assert "admin_call call=drain caller=ops@127.0.0.1:" in "".join(server.lines)
        async with calling(server.target(), "", credentials(certificates)) as caller:
            assert (await caller.refusal("Status"))[0] == "UNAUTHENTICATED"
        async with calling(server.target(), SECRET) as caller:
            assert (await caller.refusal("Status"))[0] == "UNAVAILABLE"

    run(body, admin_secret_file=str(path), **tls(certificates))


def test_a_client_certificate_is_asked_for(certificates: Certificates, tmp_path: Path) -> None:
    strangers = make_certificates(tmp_path)

    async def body(server: Serving) -> None:
        target = server.target()
        async with calling(target, "", credentials(certificates, with_own=True)) as caller:
            await caller.call("Drain")
        assert "admin_call call=drain caller=client@127.0.0.1:" in "".join(server.lines)
        async with calling(target, "", credentials(certificates)) as caller:
            assert (await caller.refusal("Status"))[0] == "UNAVAILABLE"
        foreign = grpc.ssl_channel_credentials(
            certificates.ca.read_bytes(),
            strangers.client_key.read_bytes(),
            strangers.client_cert.read_bytes(),
        )
        async with calling(target, "", foreign) as caller:
            assert (await caller.refusal("Status"))[0] == "UNAVAILABLE"

    run(body, **tls(certificates, clients=True))


@pytest.mark.parametrize("by_signal", [True, False])
def test_a_reload_takes_new_secrets_and_certificates(
    certificates: Certificates, tmp_path: Path, by_signal: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(files, "POLL_S", 3_600 if by_signal else 0.02)
    secrets = tmp_path / "secrets"
    secrets.write_text(SECRET)
    mine = Path(tmp_path, "mine")
    mine.mkdir()
    first = make_certificates(mine)

    async def body(server: Serving) -> None:
        async with calling(server.target(), SECRET, credentials(first)) as caller:
            await caller.call("Status")
        expires = server.service.state.certificate_expiry_unix_s
        assert set(expires) == {"admin"}
        secrets.write_text("another-secret-of-it")
        for old, new in (
            (first.server_cert, certificates.server_cert),
            (first.server_key, certificates.server_key),
        ):
            os.replace(copy(new, tmp_path), old)
        new_credentials = credentials(certificates)
        if by_signal:
            server.service.reload()
        else:
            await eventually_async(lambda: "".join(server.lines).count("reloaded what=admin") >= 2)
        async with calling(server.target(), "another-secret-of-it", new_credentials) as caller:
            await caller.call("Status")
        async with calling(server.target(), SECRET, new_credentials) as caller:
            assert (await caller.refusal("Status"))[0] == "UNAUTHENTICATED"
        secrets.write_text("short")
        server.service.reload()
        assert "reload_failed what=admin" in "".join(server.lines)
        async with calling(server.target(), "another-secret-of-it", new_credentials) as caller:
            await caller.call("Status")

    run(body, admin_secret_file=str(secrets), **tls(first))


def copy(path: Path, folder: Path) -> Path:
    to = folder / f"new-{path.name}"
    to.write_bytes(path.read_bytes())
    return to


def test_an_invalid_tls_file_is_refused_with_the_name_of_its_admin_setting(tmp_path: Path) -> None:
    path = tmp_path / "nothing.pem"
    path.write_text("nothing")

    async def body(server: Serving) -> None:
        raise AssertionError("it started")

    with pytest.raises(TlsError, match=r"^--admin-tls-cert: .* contains no certificate$"):
        run(body, admin_tls_cert=str(path), admin_tls_key=str(path))


def test_unfinished_calls_without_the_secret_shut_nobody_out() -> None:
    """Unauthenticated callers can't lock others out by leaving calls unfinished.

    The test opens 16 connections and starts the maximum number of calls on each, without ever
    sending a request message.
    """

    async def body(server: Serving) -> None:
        options = (("grpc.use_local_subchannel_pool", 1),)
        async with AsyncExitStack() as stack:
            for number in range(16):
                name = "grpc.health.v1.Health/Check" if number % 2 else f"{SERVICE.full_name}/Drain"
                channel = grpc.aio.insecure_channel(server.target(), options)
                call = (await stack.enter_async_context(channel)).stream_unary(f"/{name}")
                held = [call() for _ in range(16)]
                await asyncio.gather(*(one.wait_for_connection() for one in held[:1]))
            async with calling(server.target(), SECRET) as caller:
                await caller.call("Status")
                assert await health(caller.channel) == health_pb2.HealthCheckResponse.SERVING

    run(body, {ADMIN_SECRET_ENV: SECRET})


def test_health_reports_readiness_that_changes_during_the_start(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    reasons = iter(["no leader is known yet"])
    monkeypatch.setattr(ServerState, "not_ready", lambda state: next(reasons, ""))

    async def body(server: Serving) -> None:
        async with calling(server.target()) as caller:
            watch = health_pb2_grpc.HealthStub(caller.channel).Watch(
                health_pb2.HealthCheckRequest(), timeout=WAIT_S
            )
            while (await watch.read()).status != health_pb2.HealthCheckResponse.SERVING:
                pass

    run(body)


def test_health_needs_no_secret_and_tells_of_a_drain() -> None:
    async def body(server: Serving) -> None:
        serving_status = health_pb2.HealthCheckResponse.SERVING
        async with calling(server.target()) as caller:
            for service in ("", SERVICE.full_name):
                assert await health(caller.channel, service) == serving_status
            watch = health_pb2_grpc.HealthStub(caller.channel).Watch(
                health_pb2.HealthCheckRequest(), timeout=WAIT_S
            )
            with pytest.raises(grpc.aio.AioRpcError, match="UNAUTHENTICATED"):
                await watch.read()
            await server.service.drain()
            async with asyncio.timeout(WAIT_S):
                while await health(caller.channel) == serving_status:
                    await asyncio.sleep(0.05)
            assert await health(caller.channel) == health_pb2.HealthCheckResponse.NOT_SERVING

    run(body, {ADMIN_SECRET_ENV: SECRET})


def test_reflection_shows_the_service() -> None:
    async def services(caller: Caller, secret: str) -> set[str]:
        stub = reflection_pb2_grpc.ServerReflectionStub(caller.channel)
        request = reflection_pb2.ServerReflectionRequest(list_services="")
        call = stub.ServerReflectionInfo(
            iter([request]),
            timeout=WAIT_S,
            metadata=(("authorization", f"Bearer {secret}"),),
        )
        return {
            service.name
            async for answer in call
            for service in answer.list_services_response.service
        }

    async def body(server: Serving) -> None:
        async with calling(server.target()) as caller:
            assert await services(caller, SECRET) == {
                "ticketing.admin.v1.Admin",
                "grpc.health.v1.Health",
                "grpc.reflection.v1alpha.ServerReflection",
            }
            # Send no messages on this call. If a write happened after the server rejected the call,
            # gRPC would report the write failure instead of the server's status.
            refused = reflection_pb2_grpc.ServerReflectionStub(caller.channel).ServerReflectionInfo(
                timeout=WAIT_S, metadata=(("authorization", "Bearer another-secret-of-it"),)
            )
            assert await refused.code() == grpc.StatusCode.UNAUTHENTICATED

    run(body, {ADMIN_SECRET_ENV: SECRET})


def test_a_request_over_64_kib_is_not_read() -> None:
    async def body(server: Serving) -> None:
        async with calling(server.target()) as caller:
            code, _ = await caller.refusal("ForceRelease", key=bytes(100_000), token=1)
            assert code == "RESOURCE_EXHAUSTED"

    run(body)


def test_grpc_stays_out_of_processes_that_the_server_starts() -> None:
    """Importing the admin package disables gRPC's fork support.

    With fork support enabled under uvloop, one child process in a few hundred crashes with SIGSEGV
    at start-up.
    """
    program = (
        "import os, sys, ticketing_server.admin as admin;"
        "assert 'grpc' not in sys.modules;"
        "print(os.environ['GRPC_ENABLE_FORK_SUPPORT'], os.environ['GRPC_VERBOSITY'])"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=WAIT_S
    )
    assert done.stdout.split() == ["0", "NONE"]
