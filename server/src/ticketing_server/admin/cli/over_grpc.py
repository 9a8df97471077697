"""Calls the administration service over gRPC, as `ticketing-server` serves it."""

import socket
from collections.abc import Iterator

import grpc

from ticketing_server.admin.cli import transport
from ticketing_server.admin.cli.errors import NO_ANSWER, AdminError
from ticketing_server.admin.cli.target import Target
from ticketing_server.admin.cli.transport import NOT_LISTENING, SERVICE, Pems
from ticketing_server.admin.guard import bearer
from ticketing_server.settings.addresses import Address

_NEVER_CONNECTED = "failed to connect"
"""gRPC uses one status code for a failed connection and a lost one. Only its message differs."""


class OverGrpc:
    """Implements `Transport`. It connects lazily, on the first call."""

    def __init__(self, target: Target, pems: Pems | None) -> None:
        """`pems` is None without TLS."""
        self._target = target
        self._pems = pems
        self._metadata = (bearer(target.secret),) if target.secret else ()
        where = target.address.for_grpc()
        options: list[tuple[str, int | str]] = []
        if target.address.is_loopback:
            # A proxy would connect to its own machine, and would see a secret that has no TLS.
            options.append(("grpc.enable_http_proxy", 0))
        if pems is not None:
            if target.name:
                options.append(("grpc.ssl_target_name_override", target.name))
            self._channel = grpc.secure_channel(where, _credentials(pems), options)
        else:
            self._channel = grpc.insecure_channel(where, options)

    def close(self) -> None:
        """Close the connection."""
        self._channel.close()

    def call(self, name: str, request: bytes, spent_s: float = 0.0) -> bytes:
        """Make a call that has one response. `spent_s` of its timeout have already passed."""
        call: grpc.UnaryUnaryMultiCallable[bytes, bytes]
        call = self._channel.unary_unary(f"/{SERVICE}/{name}")
        try:
            return call(request, timeout=self._target.timeout_s - spent_s, metadata=self._metadata)
        except grpc.RpcError as error:
            raise _explain(error, self._target, self._pems) from None

    def stream(self, name: str, request: bytes) -> Iterator[bytes]:
        """Make a call, and yield its responses as they arrive."""
        call: grpc.UnaryStreamMultiCallable[bytes, bytes]
        call = self._channel.unary_stream(f"/{SERVICE}/{name}")
        try:
            yield from call(request, timeout=self._target.timeout_s, metadata=self._metadata)
        except grpc.RpcError as error:
            raise _explain(error, self._target, self._pems) from None


def _explain(error: grpc.RpcError, target: Target, pems: Pems | None) -> AdminError:
    """Return an error that says why a call failed and what the user can do."""
    code = error.code()
    text = error.details() or ""
    if code is grpc.StatusCode.UNAVAILABLE:
        return _unreachable(target, pems, transport.one_line(text))
    if code is grpc.StatusCode.DEADLINE_EXCEEDED:
        return transport.timed_out(target)
    return transport.refused(target, code.name, text)


def _unreachable(target: Target, pems: Pems | None, details: str) -> AdminError:
    """Return an error that explains why the connection failed.

    The message distinguishes an unreachable server from a protocol or TLS mismatch.
    """
    where = target.address
    try:
        _probe(where, target.timeout_s)
    except OSError as error:
        if isinstance(error, NOT_LISTENING) and _NEVER_CONNECTED not in details:
            return transport.went_away(where)
        return transport.cant_connect(where, error)
    if pems is not None and (problem := transport.own_certificate_problem(target, pems)):
        return AdminError(
            f"no TLS connection to {where}: {problem}; gRPC says: {details}", NO_ANSWER
        )
    if target.is_tls:
        return AdminError(
            f"no TLS connection to {where}: check that --tls-ca signed the server's certificate,"
            " that the certificate contains the address (or set --tls-name), and that the server"
            f" accepts your certificate (--tls-cert, --tls-key); gRPC says: {details}",
            NO_ANSWER,
        )
    return AdminError(
        f"{where} doesn't answer as expected: check that this is the server's --admin-listen,"
        f" and add --tls-ca FILE if it uses TLS; gRPC says: {details}",
        NO_ANSWER,
    )


def _probe(address: Address, timeout_s: float) -> None:
    if address.is_unix:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
            probe.settimeout(timeout_s)
            probe.connect(address.path)
    else:
        socket.create_connection((address.host, address.port), timeout_s).close()


def _credentials(pems: Pems) -> grpc.ChannelCredentials:
    return grpc.ssl_channel_credentials(
        root_certificates=pems.ca, private_key=pems.key, certificate_chain=pems.cert
    )
