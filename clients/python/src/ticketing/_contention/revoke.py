"""Ends a ticket that another client may hold, for the `ticketing` command and the tooz driver."""

from ticketing._clock import now_ns
from ticketing._driver.base import Driver
from ticketing._driver.runner import Submission, Undo
from ticketing.sync import Client


def revoke(client: Client, reference: str) -> None:
    """Release a ticket by its reference. The errors are the same as for `adopt`.

    Adopting the ticket first would make this client its holder, so the server would no longer tell
    the client that is working under it.
    """

    def start(driver: Driver, submission: Submission) -> Undo:
        request = driver.core.revoke(reference, submission, now_ns())
        return lambda: driver.core.abandon(request, now_ns())

    client._runner_here().call(start)
