"""A small lock table. It only has to give one client every kind of legal reply."""

from collections.abc import Sequence
from dataclasses import dataclass

from ticketing_conformance.lockstep.connection import Connection
from ticketing_conformance.lockstep.frames import Frame, reply, value_of
from ticketing_conformance.lockstep.lines import NS_PER_MS

_FIRST_TOKEN = 101


@dataclass
class Claim:
    """What a waiter asks for, or a holder has."""

    keys: Sequence[bytes]
    lease_ms: int
    limit: int = 1
    request_id: int | None = None
    is_clients: bool = False
    """Whether the client has acquired or adopted the ticket, and so hears of its end."""


@dataclass
class Waiter:
    """An acquire request in the queue."""

    claim: Claim
    connection: Connection
    since_ns: int
    until_ns: int


class Locks:
    """The tickets by token, and the waiters by request id."""

    def __init__(self) -> None:
        self.held: dict[int, Claim] = {}
        self.waiters: dict[int, Waiter] = {}
        self.lease_end_ns: dict[int, int] = {}
        """The end of the lease of every ticket, also of those that are no longer held."""

    def deadlines_ns(self) -> list[int]:
        """Return the times at which a lease or a wait ends."""
        waits = [waiter.until_ns for waiter in self.waiters.values()]
        return waits + [self.lease_end_ns[token] for token in self.held]

    def try_grant(self, claim: Claim, now_ns: int) -> int | None:
        """Return a new ticket's token, or None if one of the keys has no room."""
        for key in claim.keys:
            limits = [holder.limit for holder in self.held.values() if key in holder.keys]
            if len(limits) >= min([claim.limit, *limits]):
                return None
        token = _FIRST_TOKEN + len(self.lease_end_ns)
        self.held[token] = claim
        self.lease_end_ns[token] = now_ns + claim.lease_ms * NS_PER_MS
        return token

    def drop(self, token: int, reason: str) -> bytes:
        """End a ticket, and return the notice for the client, if it gets one."""
        if not self.held.pop(token).is_clients:
            return b""
        return reply("dropped", token=token, reason=value_of("drop", reason))

    def expire(self, now_ns: int) -> bytes:
        """End the leases that are over, and return the notices for the client."""
        over = [token for token in self.held if self.lease_end_ns[token] <= now_ns]
        return b"".join(self.drop(token, "lease_over") for token in over)

    def settle_waiters(self, now_ns: int) -> None:
        """Grant what is free, and end the waits that are over."""
        for request_id, waiter in list(self.waiters.items()):
            connection = waiter.connection
            if connection.is_served and (token := self.try_grant(waiter.claim, now_ns)):
                waited_ms = (now_ns - waiter.since_ns) // NS_PER_MS
                answer = reply("granted", request_id=request_id, token=token, waited_ms=waited_ms)
            elif waiter.until_ns <= now_ns:
                answer = reply("timed_out", request_id=request_id)
            else:
                continue
            del self.waiters[request_id]
            if connection.is_served:
                connection.to_client += answer

    def answer(self, request: Frame, connection: Connection, now_ns: int) -> bytes:
        """Apply a request, and return its reply. `settle_waiters` answers a new waiter."""
        fields = request.fields
        request_id = fields["request_id"]
        match request.name:
            case "inspect":
                return reply(
                    "holders", request_id=request_id, holders=0, waiters=0, paused_ms=0, oldest=b""
                )
            case "release" | "extend" if fields["token"] not in self.held:
                return reply("not_held", request_id=request_id)
            case "release":
                del self.held[fields["token"]]
                return reply("released", request_id=request_id)
            case "extend":
                left_ms = self._extend(fields["token"], fields["lease_ms"], now_ns)
                return reply("extended", request_id=request_id, lease_ms=left_ms)
            case "cancel":
                self.waiters.pop(fields["acquire_id"], None)
                if token := self._token_for(fields["acquire_id"]):
                    del self.held[token]
                return reply("cancelled", request_id=request_id)
            case _:
                return self._acquire(request, connection, now_ns)

    def _acquire(self, request: Frame, connection: Connection, now_ns: int) -> bytes:
        fields = request.fields
        request_id, lease_ms = fields["request_id"], fields["lease_ms"]
        if token := self._token_for(request_id):
            self._extend(token, lease_ms, now_ns)
            return reply("granted", request_id=request_id, token=token, waited_ms=0)
        keys = fields.get("keys") or [fields["key"]]
        claim = Claim(keys, lease_ms, fields.get("limit", 1), request_id, is_clients=True)
        until_ns = now_ns + fields["wait_ms"] * NS_PER_MS
        self.waiters[request_id] = Waiter(claim, connection, now_ns, until_ns)
        return b""

    def _extend(self, token: int, lease_ms: int, now_ns: int) -> int:
        self.held[token].is_clients = True
        self.lease_end_ns[token] = max(self.lease_end_ns[token], now_ns + lease_ms * NS_PER_MS)
        return (self.lease_end_ns[token] - now_ns) // NS_PER_MS

    def _token_for(self, request_id: int) -> int | None:
        return next((token for token, it in self.held.items() if it.request_id == request_id), None)
