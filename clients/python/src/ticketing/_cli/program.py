"""Finds out how the user can start `ticketing`, for the commands that messages suggest."""

import os
import sys


def program() -> str:
    """Return the shell words that start this copy of `ticketing`, even if it isn't on the PATH."""
    # Only errors need these modules, and every command would otherwise wait for their import.
    import shlex
    import shutil
    import sysconfig

    script = os.path.join(sysconfig.get_path("scripts"), "ticketing")
    if os.path.isfile(script):
        found = shutil.which("ticketing")
        return "ticketing" if found and os.path.samefile(found, script) else shlex.quote(script)
    words = shlex.join([sys.executable, "-m", "ticketing._cli"])
    path = os.environ.get("PYTHONPATH")
    return f"PYTHONPATH={shlex.quote(path)} {words}" if path else words
