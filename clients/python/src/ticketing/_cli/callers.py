"""Finds out whether the other processes of the front's job can do without the terminal.

If one of them used the terminal while the command has it, the kernel would suspend the whole job.
So any doubt counts as a no. This module needs Linux.
"""

from __future__ import annotations

import os
import signal
import stat
from contextlib import suppress

from ticketing._cli.descendants import children_by_parent


def can_spare_the_terminal() -> bool:
    """Return whether the rest of this process's group only waits for this process to exit."""
    return not _may_get_company() and _has_only_waiting_ancestors()


def _may_get_company() -> bool:
    """Return whether the caller may start another process beside this one."""
    try:
        has_no_input = os.path.samestat(os.fstat(0), os.stat(os.devnull))  # As under `xargs -P`.
        has_pipe = stat.S_ISFIFO(os.fstat(1).st_mode)  # It may lead to a pager.
    except OSError:
        return True
    is_in_background = signal.getsignal(signal.SIGINT) is signal.SIG_IGN  # A script's `&` does so.
    is_in_parallel_make = "--jobserver" in os.environ.get("MAKEFLAGS", "")
    return has_no_input or has_pipe or is_in_background or is_in_parallel_make


def _has_only_waiting_ancestors() -> bool:
    own_group = os.getpgrp()
    parents = {
        pid: parent
        for parent, children in children_by_parent().items()
        for pid, group, _ in children
        if group == own_group
    }
    # A group that began in another PID namespace has the id 0, and members that /proc doesn't list.
    if own_group == 0 or os.getpid() not in parents:
        return False
    ancestor = parents.pop(os.getpid())
    while ancestor in parents and _sleeps_in(ancestor, "do_wait", "sigsuspend"):
        ancestor = parents.pop(ancestor)
    is_nested = "TICKETING_TOKEN" in os.environ  # The outer run's witness is in the group too.
    return all(is_nested and _sleeps_in(pid, "sigtimedwait") for pid in parents)


def _sleeps_in(pid: int, *functions: str) -> bool:
    """Return whether a process sleeps in a kernel function whose name contains one of these."""
    with suppress(OSError), open(f"/proc/{pid}/wchan") as file:
        name = file.read()
        return any(function in name for function in functions)
    return False
