"""A client for the administration service, which finds out how the server wants to be called."""

import time
from collections.abc import Iterator
from concurrent.futures import Future, wait
from contextlib import suppress
from threading import Lock, Thread
from types import TracebackType
from typing import Self

from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli.errors import NO_ANSWER, AdminError
from ticketing_server.admin.cli.over_connect import discover
from ticketing_server.admin.cli.over_grpc import OverGrpc
from ticketing_server.admin.cli.target import Target
from ticketing_server.admin.cli.transport import Transport, read_pems

_HEAD_START_S = 1.0
"""How long Connect is tried alone. It goes first because ticketingd warns about gRPC callers."""
_GRACE_S = 2.0
"""How much longer Connect's answer may take after gRPC has failed."""


class Calls:
    """A connection to one server. Thread-safe. All methods raise AdminError if a call fails."""

    def __init__(self, target: Target) -> None:
        """Create a client for `target`. It connects lazily, on the first call."""
        self._target = target
        self._pems = read_pems(target) if target.is_tls else None
        self._grpc = OverGrpc(target, self._pems)
        self._picked: Transport | None = None
        self._picking = Lock()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._grpc.close()

    def status(self) -> pb.StatusResponse:
        """Call `Status`."""
        return pb.StatusResponse.FromString(self._transport().call("Status", b""))

    def list_tickets(self, request: pb.ListTicketsRequest) -> pb.ListTicketsResponse:
        """Call `ListTickets`."""
        answer = self._transport().call("ListTickets", request.SerializeToString())
        return pb.ListTicketsResponse.FromString(answer)

    def list_waiters(self, request: pb.ListWaitersRequest) -> pb.ListWaitersResponse:
        """Call `ListWaiters`."""
        answer = self._transport().call("ListWaiters", request.SerializeToString())
        return pb.ListWaitersResponse.FromString(answer)

    def force_release(self, key: bytes, token: int, reason: str = "") -> pb.ForceReleaseResponse:
        """Call `ForceRelease`."""
        request = pb.ForceReleaseRequest(key=key, token=token, reason=reason).SerializeToString()
        return pb.ForceReleaseResponse.FromString(self._transport().call("ForceRelease", request))

    def transfer_lead(self, slot: int | None, reason: str = "") -> pb.TransferLeadResponse:
        """Call `TransferLead`."""
        request = pb.TransferLeadRequest(slot=slot, reason=reason).SerializeToString()
        return pb.TransferLeadResponse.FromString(self._transport().call("TransferLead", request))

    def drain(self, reason: str = "") -> pb.DrainResponse:
        """Call `Drain`."""
        request = pb.DrainRequest(reason=reason).SerializeToString()
        return pb.DrainResponse.FromString(self._transport().call("Drain", request))

    def take_snapshot(self) -> Iterator[pb.TakeSnapshotResponse]:
        """Call `TakeSnapshot`, and yield its responses as they arrive."""
        for answer in self._transport().stream("TakeSnapshot", b""):
            yield pb.TakeSnapshotResponse.FromString(answer)

    def _transport(self) -> Transport:
        with self._picking:
            if self._picked is None:
                self._picked = self._pick()
            return self._picked

    def _pick(self) -> Transport:
        """Choose the transport with `Status` calls, so that no action is ever sent twice.

        A gRPC server rejects Connect at once. If nothing answers, gRPC is tried at the same time,
        so that a silent server costs one timeout, and one behind gRPC's proxy is still reached.
        """
        found: Future[Transport | None] = Future()

        def try_connect() -> None:
            try:
                found.set_result(discover(self._target, self._pems))
            except Exception as error:
                found.set_exception(error)

        begun_s = time.monotonic()
        timeout_s = self._target.timeout_s
        # A daemon thread doesn't delay the exit while it waits for DNS, which has no timeout.
        Thread(target=try_connect, name="ticketing-admin-connect", daemon=True).start()
        with suppress(TimeoutError):
            return found.result(min(_HEAD_START_S, timeout_s / 2)) or self._grpc
        try:
            self._grpc.call("Status", b"", spent_s=time.monotonic() - begun_s)
        except AdminError as error:
            if error.exit_code != NO_ANSWER:
                raise
            wait([found], max(0.0, min(_GRACE_S, begun_s + timeout_s - time.monotonic())))
            if found.done() and (over_connect := found.result()):
                return over_connect
            raise
        return self._grpc
