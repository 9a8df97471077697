"""Loads settings from flags and variables, and reads the error messages."""

import shlex
from dataclasses import replace

import pytest
from ticketing_server.settings.load import Given, SettingsError, gather, load
from ticketing_server.settings.table import Settings

GOOD_SECRET = "0123456789abcdef0123456789abcdef"


def _given(env: dict[str, str] | None, flags: dict[str, str | list[str]]) -> Given:
    texts = {k.replace("_", "-"): [v] if isinstance(v, str) else v for k, v in flags.items()}
    return gather(texts, env or {})


def settings_of(env: dict[str, str] | None = None, load=load, **flags: str | list[str]) -> Settings:
    """Load the settings as if `flags` had been passed on the command line.

    Unless they have a data directory, the server runs in memory.
    """
    given = _given(env, flags)
    return load(replace(given, values={"data-dir": ("off", "flag"), **given.values}))


def refusal_of(env: dict[str, str] | None = None, load=load, **flags: str | list[str]) -> str:
    """Return the error message for these invalid settings."""
    with pytest.raises(SettingsError) as caught:
        load(_given(env, flags))
    assert "must name a directory for the tickets" not in str(caught.value), "nothing else is wrong"
    return str(caught.value)


def corrected(text: str) -> tuple[dict[str, str], dict[str, list[str]]]:
    """Parse the command suggested in an error message.

    Return its environment variables and flags.
    """
    words = shlex.split(text.rpartition("try: ")[2].rpartition("&& ")[2])
    program = words.index("ticketing-server")
    env = dict(word.split("=", 1) for word in words[:program])
    flags: dict[str, list[str]] = {}
    for flag, value in zip(words[program + 1 :: 2], words[program + 2 :: 2], strict=True):
        flags.setdefault(flag.removeprefix("--"), []).append(value)
    return env, flags
