"""Implements the RPCs defined in `spec/admin.proto`, without depending on gRPC."""

import asyncio
import secrets
from collections.abc import AsyncIterator
from typing import Literal

from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.service import answers
from ticketing_server.admin.service.actions import (
    REASON_CHARS_MAX,
    Actions,
    Refusal,
    expect_current,
)
from ticketing_server.admin.service.host import Host, OperationFailed
from ticketing_server.dispatcher.interface import Page
from ticketing_server.dispatcher.ticket_scan import TicketScan
from ticketing_server.driver.logger import Value
from ticketing_server.protocol.constants_gen import KEY_BYTES_MAX

LIMIT_DEFAULT = 100
LIMIT_MAX = 5_000
CHUNK_BYTES = 256 * 1024
_BOOKMARKS_MAX = 4
_BOOKMARK_KEPT_S = 60.0


class AdminService:
    """Handles calls to the administration service.

    Each method's `caller` argument identifies the caller in the log.
    """

    def __init__(self, host: Host) -> None:
        """`host` is the server to administer."""
        self._host = host
        self._actions = Actions(host)
        self._run_id = secrets.randbits(64)
        self._bookmarks: dict[tuple[bytes, int], tuple[TicketScan, asyncio.TimerHandle]] = {}
        """What recent scans have found beyond their pages, by prefix and `after`, oldest first."""

    async def status(self, request: pb.StatusRequest, caller: str) -> pb.StatusResponse:
        """Return the node's counters and the cluster membership."""
        await self._host.turn()
        return answers.status(self._host)

    async def list_tickets(
        self, request: pb.ListTicketsRequest, caller: str
    ) -> pb.ListTicketsResponse:
        """Return a page of tickets, sorted by token."""
        if request.key and request.prefix:
            raise Refusal("INVALID_ARGUMENT", "give a key or a prefix, not both")
        if request.stuck and (request.key or request.prefix):
            raise Refusal("INVALID_ARGUMENT", "stuck can't be combined with a key or a prefix")
        if request.stuck:
            page, newest = await self._page("stuck", request)
        elif request.key:
            page, newest = await self._page("tickets", request)
        else:
            prefix = _filter(request.prefix) or b""
            scan = self._take_bookmark((prefix, request.after)) or TicketScan(prefix)
            page, newest = await self._page("tickets", request, scan)
            if page.after is not None:
                self._keep_bookmark((prefix, page.after), scan)
        return answers.tickets(self._host.node_info(), page, newest, self._run_id)

    async def list_waiters(
        self, request: pb.ListWaitersRequest, caller: str
    ) -> pb.ListWaitersResponse:
        """Return a page of waiters in arrival order."""
        page, newest = await self._page("waiters", request)
        return answers.waiters(self._host.node_info(), page, newest, self._run_id)

    async def force_release(
        self, request: pb.ForceReleaseRequest, caller: str
    ) -> pb.ForceReleaseResponse:
        """Force-release a ticket, and return its details once the release has been applied."""
        key = _filter(request.key) or b""
        released = await self._actions.force_release(
            key, request.token, caller, _reason(request.reason)
        )
        return pb.ForceReleaseResponse(state=self._state(), released=answers.ticket(released))

    async def transfer_lead(
        self, request: pb.TransferLeadRequest, caller: str
    ) -> pb.TransferLeadResponse:
        """Start transferring leadership."""
        slot = request.slot if request.HasField("slot") else None
        self._actions.transfer_lead(slot, caller, _reason(request.reason))
        return pb.TransferLeadResponse(state=self._state())

    async def take_snapshot(
        self, request: pb.TakeSnapshotRequest, caller: str
    ) -> AsyncIterator[pb.TakeSnapshotResponse]:
        """Take a snapshot, and yield the snapshot file in chunks."""
        node = self._host.node
        if node is None:
            raise Refusal(
                "FAILED_PRECONDITION",
                "there are no backups in memory mode; start the server with --data-dir",
            )
        await self._host.wait_for_log()
        self._log("take_snapshot", caller)
        # Report the state from before the snapshot, because later changes may be missing from it.
        state = self._state()
        behind = node.why_behind()
        try:
            file = await node.snapshot()
        except OperationFailed as error:
            raise Refusal("ABORTED", str(error)) from None
        yield pb.TakeSnapshotResponse(
            state=state, size=len(file), data=file[:CHUNK_BYTES], behind=behind
        )
        for begin in range(CHUNK_BYTES, len(file), CHUNK_BYTES):
            yield pb.TakeSnapshotResponse(data=file[begin : begin + CHUNK_BYTES])

    async def drain(self, request: pb.DrainRequest, caller: str) -> pb.DrainResponse:
        """Start a graceful shutdown."""
        response = pb.DrainResponse(state=self._state())
        self._actions.drain(caller, _reason(request.reason))
        return response

    async def _page(
        self,
        what: Literal["tickets", "stuck", "waiters"],
        request: pb.ListTicketsRequest | pb.ListWaitersRequest,
        scan: TicketScan | None = None,
    ) -> tuple[Page, int]:
        """Build a page incrementally. Also return the highest token or join number before it."""
        limit = _limit(request.limit)
        key = _filter(request.key)
        await self._host.wait_for_log()
        await self._host.turn()
        expect_current(self._host)
        newest = self._host.dispatcher.newest(what)
        walk = self._host.dispatcher.walk(what, request.after, limit, key, scan)
        return await self._host.walker.finish(walk), newest

    def _take_bookmark(self, place: tuple[bytes, int]) -> TicketScan | None:
        if place not in self._bookmarks:
            return None
        scan, expiry = self._bookmarks.pop(place)
        expiry.cancel()
        return scan

    def _keep_bookmark(self, place: tuple[bytes, int], scan: TicketScan) -> None:
        self._take_bookmark(place)
        if len(self._bookmarks) == _BOOKMARKS_MAX:
            self._take_bookmark(next(iter(self._bookmarks)))
        expiry = asyncio.get_running_loop().call_later(_BOOKMARK_KEPT_S, self._take_bookmark, place)
        self._bookmarks[place] = scan, expiry

    def _state(self) -> pb.AppliedState:
        return answers.applied_state(self._host.node_info())

    def _log(self, call: str, caller: str, **fields: Value) -> None:
        self._host.log.always("info", "admin_call", {"call": call, "caller": caller, **fields})


def _limit(asked: int) -> int:
    return min(asked or LIMIT_DEFAULT, LIMIT_MAX)


def _reason(text: str) -> str:
    if len(text) > REASON_CHARS_MAX:
        raise Refusal(
            "INVALID_ARGUMENT",
            f"a reason can have at most {REASON_CHARS_MAX} characters (got {len(text)})",
        )
    return text.strip()


def _filter(key: bytes) -> bytes | None:
    if len(key) > KEY_BYTES_MAX:
        raise Refusal(
            "INVALID_ARGUMENT", f"a key can have at most {KEY_BYTES_MAX} bytes (got {len(key)})"
        )
    return key or None
