"""Runs the admin gRPC server, which dispatches calls to `AdminService`.

This is the only server module that imports gRPC, and it is loaded only if `--admin-listen` is set.
"""

import asyncio
import os
import re
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any

import grpc
import grpc.aio
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message_factory import GetMessageClass
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection

from ticketing_server.admin import GRPC_THREADS
from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.guard import OPEN_METHOD, Guard
from ticketing_server.admin.service.actions import Refusal
from ticketing_server.admin.service.host import Host
from ticketing_server.admin.service.rpcs import AdminService
from ticketing_server.driver.clients.sockets import BindError, bind_all, bind_unix
from ticketing_server.driver.threads import REFUSED, can_start_threads
from ticketing_server.settings.addresses import Address
from ticketing_server.settings.secrets import Secret
from ticketing_server.settings.table import Settings, TlsFiles
from ticketing_server.settings.tls import TlsReloader, read_for_grpc

type _Context = grpc.aio.ServicerContext[Any, Any]
type _Handler = grpc.RpcMethodHandler[Any, Any]

SERVICE = pb.DESCRIPTOR.services_by_name["Admin"]
_READY_INTERVAL_S = 0.5
_PROBE_S = 2.0
"""How long the server waits for the request message after a health check call starts.

The limit is needed because health checks don't require authentication.
"""
_STOP_S = 1.0
_OPTIONS = (
    # Disable port sharing. Otherwise, a second server could bind to the same port and receive half
    # of the calls.
    ("grpc.so_reuseport", 0),
    ("grpc.max_receive_message_length", 64 * 1024),
    ("grpc.max_concurrent_streams", 16),
    ("grpc.max_connection_idle_ms", 300_000),
)


class AdminServer:
    """The admin gRPC server. Call its methods only from its event loop."""

    def __init__(self, settings: Settings, host: Host) -> None:
        """Load the TLS files, raising TlsError on failure.

        The server doesn't listen until `start` is called.
        """
        self.addresses: tuple[Address, ...] = ()
        self.tls = AdminTls(settings.admin_tls) if settings.admin_tls is not None else None
        self._settings = settings
        self._host = host
        self._guard = Guard(settings.admin_secrets)
        self._health = health.aio.HealthServicer()
        self._server: grpc.aio.Server | None = None
        self._watching: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Listen on all addresses. Raise BindError if one can't be bound."""
        if not can_start_threads(GRPC_THREADS):
            raise RuntimeError(REFUSED)
        interceptor = _AuthInterceptor(self._guard, self._host)
        # Don't limit the number of concurrent calls, because unauthenticated callers could then
        # crowd out legitimate ones. Unauthenticated calls are rejected immediately anyway.
        server = grpc.aio.server(interceptors=(interceptor,), options=_OPTIONS)
        server.add_generic_rpc_handlers((_handlers(AdminService(self._host), self._guard),))
        health_pb2_grpc.add_HealthServicer_to_server(self._health, server)
        names = (SERVICE.full_name, health.SERVICE_NAME, reflection.SERVICE_NAME)
        reflection.enable_server_reflection(names, server)
        await self._publish_readiness()
        self._server = server
        for address in self._settings.admin_listen:
            if address.is_name:
                # Binding may wait for DNS, and the node already has peers and clients to answer.
                self.addresses += (await asyncio.to_thread(self._bind, server, address),)
            else:
                self.addresses += (self._bind(server, address),)
        await server.start()
        self._watching = asyncio.get_running_loop().create_task(self._watch_readiness())

    async def stop(self) -> None:
        """Give in-flight calls one second to finish, then close all connections and ports."""
        if self._watching is not None:
            self._watching.cancel()
            await asyncio.gather(self._watching, return_exceptions=True)
        if self._server is not None:
            await self._server.stop(_STOP_S)

    @property
    def expires_unix_s(self) -> dict[str, float]:
        """Each certificate's expiry time, as a Unix timestamp in seconds.

        The keys are "peer" for this node's certificate and "peer_ca" for the CA certificate.
        """
        return self.tls.expires_unix_s if self.tls is not None else {}

    def replace_secrets(self, secrets: Iterable[Secret]) -> None:
        """Replace the set of accepted secrets."""
        self._guard.replace(tuple(secrets))

    def _bind(self, server: grpc.aio.Server, address: Address) -> Address:
        # Do a trial bind first, because gRPC doesn't report why a bind failed. gRPC would also take
        # over a Unix socket path that another server is still using.
        try:
            _try_bind(address)
        except OSError as error:
            raise BindError("admin-listen", address, error) from error
        try:
            if address.is_unix:
                return _bind_unix(server, address)
            if self.tls is not None:
                port = server.add_secure_port(str(address), self.tls.credentials())
            else:
                port = server.add_insecure_port(str(address))
        except RuntimeError as error:
            reason = OSError(0, "gRPC can't listen there")
            raise BindError("admin-listen", address, reason) from error
        return Address(address.host, port)

    async def _watch_readiness(self) -> None:
        while True:
            await asyncio.sleep(_READY_INTERVAL_S)
            await self._publish_readiness()

    async def _publish_readiness(self) -> None:
        """Tell the health service whether the server is ready.

        The health service notifies its clients only when the status changes.
        """
        for name in _HEALTHY:
            await self._health.set(name, _health_of(self._host))


class AdminTls:
    """The certificates that gRPC uses for each handshake."""

    def __init__(self, files: TlsFiles) -> None:
        """Load the TLS files, raising TlsError on failure."""
        self._files = files
        self._reloader = TlsReloader(files)
        self._present = self._read()

    @property
    def expires_unix_s(self) -> dict[str, float]:
        """Each certificate's expiry time, as a Unix timestamp in seconds.

        The keys are "peer" for this node's certificate and "peer_ca" for the CA certificate.
        """
        names = {"server": "admin", "client_ca": "admin_client_ca"}
        return {names[use]: end for use, end in self._reloader.expires_unix_s.items()}

    @property
    def warnings(self) -> list[str]:
        """The warnings about the TLS files."""
        return self._reloader.warnings

    def changed(self) -> bool:
        """Return whether any TLS file has changed since the last load attempt."""
        return self._reloader.changed()

    def reload(self) -> None:
        """Reload the files. On TlsError, the old certificates stay in use."""
        self._reloader.reload()
        self._present = self._read()

    def credentials(self) -> grpc.ServerCredentials:
        """Return the gRPC server credentials for a TLS port."""
        return grpc.dynamic_ssl_server_credentials(
            self._present,
            lambda: self._present,
            require_client_authentication=self._files.client_ca is not None,
        )

    def _read(self) -> grpc.ServerCertificateConfiguration:
        files = self._files
        authorities = None
        if files.client_ca is not None:
            authorities = read_for_grpc(files.ca_flag, files.client_ca)
        pair = (
            read_for_grpc(f"--{files.prefix}tls-key", files.key),
            read_for_grpc(f"--{files.prefix}tls-cert", files.cert),
        )
        return grpc.ssl_server_certificate_configuration([pair], authorities)


_HEALTHY = ("", SERVICE.full_name)


def _health_of(host: Host) -> int:
    statuses = health_pb2.HealthCheckResponse
    return statuses.SERVING if host.is_ready() else statuses.NOT_SERVING


class _AuthInterceptor(grpc.aio.ServerInterceptor):
    """Answers health checks, and rejects other calls unless they have a valid secret.

    Both health checks and rejections use streaming handlers. With a unary handler, gRPC would first
    wait for the request message, which might never arrive.
    """

    def __init__(self, guard: Guard, host: Host) -> None:
        self._guard = guard
        self._host = host
        self._check = grpc.stream_unary_rpc_method_handler(
            self._answer_probe,
            health_pb2.HealthCheckRequest.FromString,
            health_pb2.HealthCheckResponse.SerializeToString,
        )

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[_Handler | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> _Handler | None:
        """Forward a call to its service handler, or reject it."""
        details = handler_call_details
        if details.method == OPEN_METHOD:
            return self._check
        text = self._guard.refusal(details.method, details.invocation_metadata)
        if not text:
            return await continuation(details)

        async def refuse(requests: object, context: _Context) -> None:
            fields = {"call": details.method, "peer": _peer(context)}
            loop = asyncio.get_running_loop()
            self._host.log.event(loop.time(), "warning", "admin_denied", fields)
            await context.abort(grpc.StatusCode.UNAUTHENTICATED, text)

        return grpc.stream_unary_rpc_method_handler(refuse)

    async def _answer_probe(
        self, requests: AsyncIterator[health_pb2.HealthCheckRequest], context: _Context
    ) -> health_pb2.HealthCheckResponse:
        try:
            request = await asyncio.wait_for(anext(requests), _PROBE_S)
        except TimeoutError, StopAsyncIteration:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "no request arrived")
        if request.service not in _HEALTHY:
            await context.abort(grpc.StatusCode.NOT_FOUND, "no such service")
        return health_pb2.HealthCheckResponse(status=_health_of(self._host))


def _handlers(service: AdminService, guard: Guard) -> grpc.GenericRpcHandler:
    """Return a handler for every RPC in the proto file.

    Each call is dispatched to the corresponding snake_case method on `service`.
    """
    made = {
        method.name: _handler(method, getattr(service, snake_case(method.name)), guard)
        for method in SERVICE.methods
    }
    return grpc.method_handlers_generic_handler(SERVICE.full_name, made)


def snake_case(name: str) -> str:
    """Convert a name such as `ForceRelease` to `force_release`."""
    return re.sub(r"(?<!^)(?=[A-Z])", "_", name).lower()


def _handler(method: MethodDescriptor, call: Callable[[Any, str], Any], guard: Guard) -> _Handler:
    async def answer(request: object, context: _Context) -> object:
        try:
            return await call(request, _caller(guard, context))
        except Refusal as refusal:
            return await context.abort(grpc.StatusCode[refusal.code], str(refusal))

    async def stream(request: object, context: _Context) -> AsyncIterator[object]:
        try:
            async for response in call(request, _caller(guard, context)):
                yield response
        except Refusal as refusal:
            await context.abort(grpc.StatusCode[refusal.code], str(refusal))

    make, behavior = (
        (grpc.unary_stream_rpc_method_handler, stream)
        if method.server_streaming
        else (grpc.unary_unary_rpc_method_handler, answer)
    )
    return make(
        behavior,
        request_deserializer=GetMessageClass(method.input_type).FromString,
        response_serializer=GetMessageClass(method.output_type).SerializeToString,
    )


def _caller(guard: Guard, context: _Context) -> str:
    name = guard.caller(context.invocation_metadata() or (), context.auth_context())
    return f"{name}@{_peer(context)}" if name else _peer(context)


def _peer(context: _Context) -> str:
    """Return the caller's address, without gRPC's `ipv4:` or `ipv6:` prefix."""
    return re.sub(r"^ipv[46]:", "", context.peer()).replace("%5B", "[").replace("%5D", "]")


def _try_bind(address: Address) -> None:
    """Check that the address can be bound. If not, raise an OSError with the reason."""
    if address.is_unix:
        with bind_unix(address.path):
            os.unlink(address.path)
        return
    infos = socket.getaddrinfo(
        address.host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    )
    for probe in bind_all(infos):
        probe.close()


def _bind_unix(server: grpc.aio.Server, address: Address) -> Address:
    """Listen on a Unix socket that only the user running the server can open.

    This matters because file permissions may be the only access control on the socket.
    """
    before = os.umask(0o177)
    try:
        server.add_insecure_port(address.for_grpc())
    finally:
        os.umask(before)
    return address
