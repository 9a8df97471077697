"""Tells how this process is going to end."""

import os
import sys

_IMPORTED_IN = os.getpid()


def runs_exit_handlers() -> bool:
    """Return whether `sys.exit` surely runs them. A forked worker usually ends with `os._exit`."""
    if os.getpid() != _IMPORTED_IN:
        return False
    module = sys.modules.get("multiprocessing.process")
    if module is None or module.parent_process() is None:
        return True
    # A plain `Process` has no method of its own, and its worker may have changed the default one.
    method = getattr(module.current_process(), "_start_method", None)
    method = method or sys.modules["multiprocessing"].get_start_method(allow_none=True)
    # Only `spawn` passes this flag, but a fork inherits it.
    return method == "spawn" and "--multiprocessing-fork" in sys.orig_argv
