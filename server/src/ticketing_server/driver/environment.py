"""Builds the environment for the server's child processes."""

import os

PREFIX = "TICKETING_"


def clean_environment() -> dict[str, str]:
    """Return the current environment without Ticketing's settings and secrets.

    Use it for child processes, so that they aren't affected by settings in the user's shell.
    """
    return {name: value for name, value in os.environ.items() if not name.startswith(PREFIX)}
