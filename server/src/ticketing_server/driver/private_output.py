"""Keeps other users from reading what a command writes to its standard output."""

import os
import stat
import sys
from contextlib import suppress


def make_output_private() -> None:
    """Take other users' permissions from standard output, if it is a regular file.

    A shell usually creates its files for all users to read. Only the owner can change that.
    """
    with suppress(OSError):
        descriptor = sys.stdout.fileno()
        mode = os.fstat(descriptor).st_mode
        if stat.S_ISREG(mode):
            os.fchmod(descriptor, stat.S_IMODE(mode) & ~stat.S_IRWXO)
