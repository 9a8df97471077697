"""Tells how this process is going to end."""

from __future__ import annotations

import os
import sys

_IMPORTED_IN = os.getpid()


def runs_exit_handlers() -> bool:
    """Return whether `sys.exit` surely runs them. A forked worker usually ends with `os._exit`."""
    module = sys.modules.get("multiprocessing.process")
    return os.getpid() == _IMPORTED_IN and (module is None or module.parent_process() is None)
