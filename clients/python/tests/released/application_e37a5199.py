"""Relies on closing, which e37a5199 changed. Never adapt this program to a newer client."""

import ticketing.sync

with ticketing.sync.connect() as waiting:
    with ticketing.sync.connect() as holder:
        held = holder.acquire("e37a5199/job")
        assert waiting.try_acquire("e37a5199/job") is None
    with waiting.try_acquire("e37a5199/job") as ticket:
        assert ticket.token > held.token
