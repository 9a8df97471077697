"""Keeps the tokens of a restored or recovered cluster above those that its state doesn't know.

Every election raises the tokens to the clock. That is enough unless they are ahead of the clock.
"""

import time
from collections.abc import Sequence

from ticketing_server.admin.cli.errors import USAGE, AdminError
from ticketing_server.cluster.entries import decode_noop
from ticketing_server.protocol.limits import TOKEN_FLOOR_END
from ticketing_server.raft.messages import NOOP, Entry

TOKENS_ABOVE_MAX = 9 * 10**18
"""The limit keeps future tokens below 2^63, so that they fit a signed column."""
_TOKENS_PER_MS = 1 << 20


def clock_token() -> int:
    """Return the token to which an election would raise the tokens at this moment."""
    return time.time_ns() // 1_000_000 * _TOKENS_PER_MS


def tokens_above(last_token: int, log: Sequence[Entry], given: int, clock: int) -> int:
    """Return the number that all new tokens must be above. `given` is from --tokens-above.

    Only an election in the log records the clock, so a snapshot doesn't tell the lead.
    """
    if last_token <= clock:
        return given
    if election := next((entry for entry in reversed(log) if entry.kind == NOOP), None):
        elected = decode_noop(election.payload, election.term).term.token_floor
        with_lead = last_token + clock - elected
        if elected <= clock and with_lead < TOKEN_FLOOR_END:
            return max(given, with_lead)
    # Beyond its limit, the option can't be asked for.
    if given > last_token or last_token >= TOKENS_ABOVE_MAX:
        return given
    raise AdminError(
        f"the last known token, {last_token}, is ahead of this machine's clock, and the files don't"
        " tell which tokens came after it; set --tokens-above to a higher number, which must also"
        " be above every token in use",
        USAGE,
    )


def about_lead(last_token: int) -> str:
    """Return a line for the report if the tokens are at least a second ahead of the clock."""
    if last_token < clock_token() + 1_000 * _TOKENS_PER_MS:
        return ""
    return "that is ahead of the clock, which older backups don't know, so take a new backup\n"
