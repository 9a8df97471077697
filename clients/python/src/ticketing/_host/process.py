"""Tells how this process is going to end."""

from __future__ import annotations

import os
import sys

_IMPORTED_IN = os.getpid()


def runs_exit_handlers() -> bool:
    """Return whether `sys.exit` surely runs them. A forked worker usually ends with `os._exit`."""
    module = sys.modules.get("multiprocessing.process")
    is_worker = module is not None and module.parent_process() is not None
    is_spawned = "--multiprocessing-fork" in sys.orig_argv  # Only the method `spawn` passes this.
    return os.getpid() == _IMPORTED_IN and (is_spawned or not is_worker)
