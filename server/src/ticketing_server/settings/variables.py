"""Finds the environment variables that look like settings, but aren't."""

import re
from collections.abc import Mapping
from difflib import get_close_matches

from ticketing_server.settings.as_written import trimmed
from ticketing_server.settings.table import ENV_PREFIX, SETTINGS
from ticketing_server.settings.variables_gen import OTHER_VARIABLES

_OF_SERVERS = {setting.env for setting in SETTINGS} | {
    ENV_PREFIX + name for name in ("SECRET", "ADMIN_SECRET", "CLUSTER_SECRET")
}


def unknown_variables(env: Mapping[str, str]) -> list[str]:
    """Return a warning for each unknown variable that has the prefix and a value."""
    # For each service, Kubernetes sets NAME_SERVICE_HOST, and more that begin as these do.
    of_kubernetes = tuple(
        name.removesuffix("_SERVICE_HOST") + part
        for name in env
        if name.endswith("_SERVICE_HOST")
        for part in ("_SERVICE_", "_PORT")
    )
    found = []
    for name in sorted(env):
        is_known = trimmed(name) in _OF_SERVERS | OTHER_VARIABLES or name.startswith(of_kubernetes)
        if name.startswith(ENV_PREFIX) and trimmed(env[name]) and not is_known:
            close = get_close_matches(name.upper(), _OF_SERVERS, n=1, cutoff=0.85)
            meant = f"; did you mean {close[0]}?" if close else ""
            # If a line of an env file lacks its =, a secret may have become part of the name.
            shown = name if re.fullmatch("[A-Z_]+", name) else f"a variable {ENV_PREFIX}…"
            found.append(f"{shown} is not a setting{meant}")
    return found
