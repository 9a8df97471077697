"""Authorises and performs the admin actions requested from the web console."""

from collections.abc import Callable, Sequence

from ticketing_server.admin.guard import Guard, bearer
from ticketing_server.admin.service.actions import REASON_CHARS_MAX, Actions, Refusal
from ticketing_server.driver.logger import readable, unescape
from ticketing_server.settings.secrets import Secret
from ticketing_server.web.site import Request, Response, refused

ACTIONS_OFF = "start the server with --admin-secret-file"
_STATUS = {
    "INVALID_ARGUMENT": 400,
    "NOT_FOUND": 404,
    "FAILED_PRECONDITION": 409,
    "ABORTED": 409,
}
"""Maps each gRPC status code to an HTTP status code.

No 5xx codes are used, because the console takes them to mean that a proxy couldn't reach the
server.
"""


class ConsoleActions:
    """Handles action requests from the web console; see `site.Part`.

    Every request must include a secret from `--admin-secret-file`. This applies even on the
    loopback interface, because any web page open in a local browser can reach it.
    """

    names = ("release", "transfer", "drain")

    def __init__(
        self,
        actions: Actions,
        secrets: Sequence[Secret],
        denied: Callable[[str, Request], None] = lambda reason, request: None,
    ) -> None:
        """Create a handler that accepts the given admin secrets.

        If `secrets` is empty, all actions are rejected. The `denied` callback is invoked whenever a
        request is cross-site or has an incorrect secret.
        """
        self._actions = actions
        self._denied = denied
        self.replace_secrets(secrets)

    def replace_secrets(self, secrets: Sequence[Secret]) -> None:
        """Replace the set of accepted secrets."""
        self._is_on = bool(secrets)
        self._guard = Guard(secrets)

    async def answer(self, name: str, request: Request) -> Response:
        """Perform the named action and return the HTTP response."""
        if (refusal := self._refusal(request)) is not None:
            return refusal
        query = request.query
        caller = self._guard.caller([bearer(request.bearer)], {})
        reason = query.get("reason", "").strip()
        if not 1 <= len(reason) <= REASON_CHARS_MAX:
            return refused(400, f"Give a reason of 1 to {REASON_CHARS_MAX} characters.")
        if name == "release" and not query.get("token"):
            return refused(400, "Give the ticket's token, because a key can have several holders.")
        try:
            if name == "release":
                key = unescape(query.get("key", ""))
                token = int(query.get("token", ""))
                await self._actions.force_release(key, token, caller, reason)
                return Response(200, f"The ticket for {readable(key)} has ended.\n".encode())
            if name == "transfer":
                slot = int(query["slot"]) if query.get("slot") else None
                self._actions.transfer_lead(slot, caller, reason)
                return Response(200, b"Another node is taking over.\n")
            self._actions.drain(caller, reason)
        except ValueError as error:
            return refused(400, str(error))
        except Refusal as error:
            return refused(_STATUS[error.code], str(error))
        return Response(200, b"The server is shutting down.\n")

    def _refusal(self, request: Request) -> Response | None:
        """Return an error response if the request isn't authorised, otherwise None."""
        if not request.is_local:
            return refused(
                403,
                "Actions from other machines need TLS, which this port doesn't offer. Put a proxy"
                " with TLS in front of it on this machine, or use ticketing-admin.",
            )
        if not self._is_on:
            return refused(403, f"Actions are off. To turn them on, {ACTIONS_OFF}.")
        origin = request.headers.get("origin", "").partition("://")[2]
        if origin != request.headers.get("host"):
            self._denied("foreign_origin", request)
            return refused(
                403,
                "Actions must come from the console itself, not from another site. If there is a"
                " proxy in between, it must pass on the Host header with the port.",
            )
        if self._guard.refusal("", [bearer(request.bearer)]):
            self._denied("unauthorized", request)
            return refused(
                401,
                "Wrong secret. Compare it with the server's --admin-secret-file.",
                ("WWW-Authenticate", 'Bearer realm="ticketing-admin"'),
            )
        return None
