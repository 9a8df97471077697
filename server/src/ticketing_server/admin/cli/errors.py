"""Errors and exit codes for `ticketing-admin`."""

# The exit codes. Codes 0 to 5 mean the same as in `ticketing-server`.
DONE = 0
BUG = 1
USAGE = 2
NO_ANSWER = 3
DIRECTORY = 4
DISK = 5
REFUSED = 6
INTERRUPTED = 130


class AdminError(Exception):
    """Raised if a command fails.

    The one-line message explains what went wrong and how to fix it.
    """

    def __init__(self, text: str, exit_code: int) -> None:
        """`exit_code` is one of the exit codes in this module."""
        super().__init__(text)
        self.exit_code = exit_code


class NotFound(AdminError):
    """Raised if the ticket that a call names doesn't exist."""
