"""Administrative actions: force-release a ticket, transfer leadership or shut down.

`ticketing-admin` and the console both use this module, so they perform the same checks and write
the same log lines.
"""

import asyncio
import shlex

from ticketing_server.admin.service.host import Host, NodeInfo, OperationFailed
from ticketing_server.dispatcher.interface import TicketInfo
from ticketing_server.driver.logger import Value, readable

REASON_CHARS_MAX = 200
COMMIT_TIMEOUT_S = 5.0
_COMMIT_POLL_S = 0.005


class Refusal(Exception):
    """Raised to reject a call. `code` is the name of a gRPC status code."""

    def __init__(self, code: str, text: str) -> None:
        """`text` says why the call was rejected, and what to do instead."""
        super().__init__(text)
        self.code = code


class Actions:
    """Performs administrative actions.

    Each method's `caller` argument identifies the requester in the log.
    """

    def __init__(self, host: Host) -> None:
        """`host` is the server to act on."""
        self._host = host

    async def force_release(
        self, key: bytes, token: int, caller: str, reason: str = ""
    ) -> TicketInfo:
        """Force-release a ticket, and return its details once the release has been applied."""
        if not key:
            raise Refusal("INVALID_ARGUMENT", "the key is empty; give one of the ticket's keys")
        await self._host.wait_for_log()
        await self._host.turn()
        self._expect_leader("end tickets")
        expect_current(self._host)
        before = self._ticket(key, token)
        self._log("force_release", caller, reason, key=key, token=token)
        dispatcher = self._host.dispatcher
        self._host.begin_turn()
        if not dispatcher.force_release(key, token):
            raise Refusal("ABORTED", f"the node can't do this now; {_listing_hint(key)}")
        loop = asyncio.get_running_loop()
        give_up_s = loop.time() + COMMIT_TIMEOUT_S
        await self._host.turn()
        while self._holder(key, token) is not None:
            if loop.time() > give_up_s:
                raise Refusal(
                    "ABORTED",
                    f"the release was not committed within {COMMIT_TIMEOUT_S:.0f} s, but may still"
                    f" take effect; {_listing_hint(key)}",
                )
            await asyncio.sleep(_COMMIT_POLL_S)
        return before

    def transfer_lead(self, slot: int | None, caller: str, reason: str = "") -> None:
        """Start transferring leadership to the node in `slot` (any node if `slot` is None)."""
        node = self._host.node
        if node is None or node.node_info().mode != "cluster":
            raise Refusal("FAILED_PRECONDITION", "this server doesn't belong to a cluster")
        self._expect_leader("transfer leadership")
        self._host.begin_turn()
        try:
            node.transfer(slot)
        except OperationFailed as error:
            raise Refusal("FAILED_PRECONDITION", str(error)) from None
        self._log("transfer_lead", caller, reason, slot=slot)

    def drain(self, caller: str, reason: str = "") -> None:
        """Start a graceful shutdown."""
        self._log("drain", caller, reason)
        self._host.ask_stop()

    def _holder(self, key: bytes, token: int) -> TicketInfo | None:
        if not 0 < token < 1 << 64:
            return None
        page = next(filter(None, self._host.dispatcher.walk("tickets", token - 1, 1, key)))
        tickets = (info for info in page.infos if isinstance(info, TicketInfo))
        return next((ticket for ticket in tickets if ticket.token == token), None)

    def _ticket(self, key: bytes, token: int) -> TicketInfo:
        """Return the ticket with this key and token, or raise `Refusal` if there is none."""
        if (holder := self._holder(key, token)) is not None:
            return holder
        row = self._host.dispatcher.key_row(key)
        if row is None or row.ticket is None:
            raise Refusal(
                "NOT_FOUND",
                f"nobody holds the key {readable(key)}, or it lacks the client's key prefix;"
                f" {_listing_hint(key)}",
            )
        if row.holders == 1:
            held = f"is held with token {row.ticket.token}, not {token}"
        elif token:
            held = f"has {row.holders} holders, but none with token {token}"
        else:
            raise Refusal(
                "INVALID_ARGUMENT",
                f"the key {readable(key)} has {row.holders} holders, so give the token of the one"
                f" to release; {_listing_hint(key)}",
            )
        raise Refusal(
            "NOT_FOUND",
            f"the key {readable(key)} {held}, so nothing was released; {_listing_hint(key)}",
        )

    def _expect_leader(self, what: str) -> None:
        node_info = self._host.node_info()
        if node_info.role not in ("alone", "leader"):
            raise Refusal("FAILED_PRECONDITION", _not_leader(node_info, what))

    def _log(self, call: str, caller: str, reason: str, **fields: Value) -> None:
        more: dict[str, Value] = {"reason": reason} if reason else {}
        self._host.log.always(
            "info", "admin_call", {"call": call, "caller": caller, **fields, **more}
        )


def expect_current(host: Host) -> None:
    """Raise `Refusal` if the lock table may lack tickets from before the node's start."""
    if host.node is None or host.node.has_been_current():
        return
    if host.node_info().role == "alone":
        raise Refusal(
            "ABORTED",
            "this server hasn't applied its log since it started, so it may not know all tickets"
            " and waiters; try again, or see the server's log",
        )
    raise Refusal(
        "ABORTED",
        "this node hasn't caught up with a leader since it started, so it may not know all tickets"
        " and waiters; wait, or use another node",
    )


def _listing_hint(key: bytes) -> str:
    return f"see: ticketing-admin tickets --key {shlex.quote(readable(key))}"


def _not_leader(node_info: NodeInfo, what: str) -> str:
    if not node_info.leader:
        return f"only the leader can {what}, and there is none now; try again in a second"
    return (
        f"only the leader can {what}, and this node is a {node_info.role}; do this on the"
        f" leader's machine, which clients reach at {node_info.leader}, or set --address to"
        " that node"
    )
