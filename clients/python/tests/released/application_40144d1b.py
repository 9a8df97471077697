"""Uses the names that 40144d1b added to `sync`. Never adapt this program to a newer client."""

from ticketing.sync import Holder, Inspection, TicketingError, WaitTimeoutError, connect

with connect() as holder, connect() as waiting, holder.acquire("40144d1b/job"):
    inspection: Inspection = waiting.inspect("40144d1b/job")
    assert isinstance(inspection.holders[0], Holder)
    failure: TicketingError | None = None
    try:
        waiting.acquire("40144d1b/job", wait_timeout=0.05)
    except TicketingError as error:
        failure = error
    assert isinstance(failure, WaitTimeoutError)
