"""A client for the administration service, with user-friendly error messages."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Iterator
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypeVar

import grpc

from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli.errors import NO_ANSWER, REFUSED, USAGE, AdminError, NotFound
from ticketing_server.admin.cli.target import Target
from ticketing_server.admin.guard import bearer
from ticketing_server.driver.log import defused
from ticketing_server.settings.addresses import Address
from ticketing_server.settings.tls import TlsError, read_for_grpc

_SERVICE = pb.DESCRIPTOR.services_by_name["Admin"].full_name
_Response = TypeVar("_Response")
_DETAILS_CHARS_MAX = 300
_NOT_LISTENING = (ConnectionRefusedError, FileNotFoundError)
_NEVER_CONNECTED = "failed to connect"
"""gRPC uses one status code for a failed connection and a lost one. Only its message differs."""


class Calls:
    """A connection to one server. Thread-safe. All methods raise AdminError if a call fails."""

    def __init__(self, target: Target) -> None:
        """Create a client for `target`. It connects lazily, on the first call."""
        self._target = target
        self._metadata = (bearer(target.secret),) if target.secret else ()
        where = str(target.address)
        if target.is_tls:
            options = (("grpc.ssl_target_name_override", target.name),) if target.name else ()
            self._channel = grpc.secure_channel(where, _credentials(target), options)
        else:
            self._channel = grpc.insecure_channel(where)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._channel.close()

    def status(self) -> pb.StatusResponse:
        """Call `Status`."""
        return self._call("Status", pb.StatusRequest(), pb.StatusResponse)

    def list_tickets(self, request: pb.ListTicketsRequest) -> pb.ListTicketsResponse:
        """Call `ListTickets`."""
        return self._call("ListTickets", request, pb.ListTicketsResponse)

    def list_waiters(self, request: pb.ListWaitersRequest) -> pb.ListWaitersResponse:
        """Call `ListWaiters`."""
        return self._call("ListWaiters", request, pb.ListWaitersResponse)

    def force_release(self, key: bytes, token: int, reason: str = "") -> pb.ForceReleaseResponse:
        """Call `ForceRelease`."""
        request = pb.ForceReleaseRequest(key=key, token=token, reason=reason)
        return self._call("ForceRelease", request, pb.ForceReleaseResponse)

    def transfer_lead(self, slot: int | None, reason: str = "") -> pb.TransferLeadResponse:
        """Call `TransferLead`."""
        request = pb.TransferLeadRequest(slot=slot, reason=reason)
        return self._call("TransferLead", request, pb.TransferLeadResponse)

    def drain(self, reason: str = "") -> pb.DrainResponse:
        """Call `Drain`."""
        return self._call("Drain", pb.DrainRequest(reason=reason), pb.DrainResponse)

    def take_snapshot(self) -> Iterator[pb.TakeSnapshotResponse]:
        """Call `TakeSnapshot`, and yield its responses as they arrive."""
        call = self._channel.unary_stream(
            f"/{_SERVICE}/TakeSnapshot",
            request_serializer=pb.TakeSnapshotRequest.SerializeToString,
            response_deserializer=pb.TakeSnapshotResponse.FromString,
        )
        try:
            yield from call(
                pb.TakeSnapshotRequest(),
                timeout=self._target.timeout_s,
                metadata=self._metadata,
            )
        except grpc.RpcError as error:
            raise explain(error, self._target) from None

    def _call(self, name: str, request: Any, response: type[_Response]) -> _Response:
        call = self._channel.unary_unary(
            f"/{_SERVICE}/{name}",
            request_serializer=type(request).SerializeToString,
            response_deserializer=response.FromString,  # type: ignore[attr-defined]
        )
        try:
            answer: _Response = call(
                request, timeout=self._target.timeout_s, metadata=self._metadata
            )
        except grpc.RpcError as error:
            raise explain(error, self._target) from None
        return answer


def explain(error: grpc.RpcError, target: Target) -> AdminError:
    """Return an error that says why a call failed and what the user can do."""
    code, text = error.code(), _one_line(error.details() or "")
    if code is grpc.StatusCode.UNAVAILABLE:
        return _unreachable(target, text)
    if code is grpc.StatusCode.DEADLINE_EXCEEDED:
        dns = ", or DNS may be slow" if target.address.is_name else ""
        return AdminError(
            f"{target.address} did not answer within {target.timeout_s:g} s; the server may be"
            f" suspended or busy{dns}; try: --timeout 60s",
            NO_ANSWER,
        )
    if code is grpc.StatusCode.UNIMPLEMENTED:
        return AdminError(
            f"{target.address} doesn't know this call; it may be another gRPC service or an older"
            " server; check that --address is the server's --admin-listen",
            REFUSED,
        )
    if code is grpc.StatusCode.UNAUTHENTICATED and target.secret:
        text += f". The secret came from {target.secret_source}"
    kind = NotFound if code is grpc.StatusCode.NOT_FOUND else AdminError
    return kind(target.in_hints(text) or f"{target.address} answered {code.name}", REFUSED)


def _unreachable(target: Target, details: str) -> AdminError:
    """Return an error that explains why the connection failed.

    The message distinguishes an unreachable server from a protocol or TLS mismatch.
    """
    where = target.address
    try:
        _probe(where, target.timeout_s)
    except OSError as error:
        if isinstance(error, _NOT_LISTENING) and _NEVER_CONNECTED not in details:
            return AdminError(
                f"{where} went away before it finished answering, so the command may or may not"
                " have taken effect; check the server's log",
                NO_ANSWER,
            )
        reason = error.strerror or str(error)
        advice = ""
        if isinstance(error, _NOT_LISTENING):
            advice = f"; start the server with --admin-listen {where}, or set --address"
        elif isinstance(error, PermissionError) and where.is_unix:
            advice = "; run the command as the user that runs the server"
        elif isinstance(error, (socket.gaierror, TimeoutError)):
            advice = "; check --address"
        return AdminError(f"can't connect to {where} ({reason}){advice}", NO_ANSWER)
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


def _credentials(target: Target) -> grpc.ChannelCredentials:
    ca = target.ca
    if ca is None and (system := ssl.get_default_verify_paths().cafile) is not None:
        ca = Path(system)
    return grpc.ssl_channel_credentials(
        root_certificates=_read("--tls-ca", ca),
        private_key=_read("--tls-key", target.key),
        certificate_chain=_read("--tls-cert", target.cert),
    )


def _read(flag: str, path: Path | None) -> bytes | None:
    if path is None:
        return None
    try:
        data = read_for_grpc(flag, path)
    except TlsError as error:
        raise AdminError(str(error), USAGE) from None
    except OSError as error:
        raise AdminError(
            f"{flag} must be a file in PEM format (got {str(path)!a}: {error.strerror})",
            USAGE,
        ) from None
    if b"-----BEGIN" not in data:
        raise AdminError(f"{flag} must be a file in PEM format (got {str(path)!a})", USAGE)
    return data


def _one_line(text: str) -> str:
    shown = defused(text.strip().replace("\n", " "))
    return shown if len(shown) <= _DETAILS_CHARS_MAX else shown[:_DETAILS_CHARS_MAX] + "…"
