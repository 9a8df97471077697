"""Lets another thread cancel a blocking acquire, through an event that the program owns."""

import threading

from ticketing.errors import InvalidArgumentError


def raise_if_cancelled(cancel: threading.Event) -> None:
    """Raise `concurrent.futures.CancelledError` if the event is set.

    That is no TicketingError, so a loop that retries after the client's errors ends too.
    """
    try:
        is_set = cancel.is_set()
    except AttributeError:
        raise InvalidArgumentError(f"cancel must be a threading.Event (got {cancel!r})") from None
    if is_set:
        from concurrent.futures import CancelledError

        raise CancelledError("the acquire was cancelled")
