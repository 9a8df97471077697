"""Loads settings with the reference, and checks that ticketingd gets the same values or error."""

import json
import re
from dataclasses import replace
from functools import partial

from ticketing_server.cli import _settings_text
from ticketing_server.settings import load as reference
from ticketing_server.settings.load import Given, SettingsError
from ticketing_server.settings.table import Settings

from tests.programs.marks import only_ticketingd
from tests.programs.servers import run, ticketingd
from tests.settings import loading

compares_settings = only_ticketingd("It loads the same settings with the reference.")
ABOUT_THE_MACHINE = re.compile("--max-memory|ulimit")


def plain(text: str) -> str:
    """Return a message without what the servers word differently."""
    text = re.sub(r"`[^`]* secret`", "`secret`", text)
    return text.replace('"', "'")


def compare(given: Given) -> None:
    flags = [f"--{name}={text}" for name, (text, by) in given.values.items() if by == "flag"]
    printed = run(ticketingd(), *flags, "--print-settings", **given.env)
    try:
        settings = reference.load(given)
    except SettingsError as error:
        problem = str(error).splitlines()[0]
        assert printed.returncode == 2
        assert plain(f"ticketingd: {problem}") in plain(printed.stderr)
        return
    rows = _settings_text(given, settings).splitlines()
    expected = [row for row in rows if row.split()[0] not in ("listen-v3", "loop", "engine")]
    assert printed.stdout.splitlines() == expected, printed.stderr
    # A missing certificate ends the check after the warnings, and before it binds the test's ports.
    missing = ["--admin-listen=unix:/absent", "--admin-tls-cert=/absent", "--admin-tls-key=/absent"]
    checked = run(ticketingd(), *flags, "--check", "--log-format=json", *missing, **given.env)
    log = checked.stderr.splitlines()
    warnings = [json.loads(line)["text"] for line in log if line.startswith("{")]
    ours = sorted(plain(text) for text in warnings if not ABOUT_THE_MACHINE.search(text))
    assert ours == sorted(map(plain, settings.warnings))


def load(given: Given) -> Settings:
    """Load settings as the reference does, and check that ticketingd agrees."""
    # In memory mode, ticketingd needs this setting to have /status at all.
    more = {} if given.text("http-listen") == "off" else {"http-host": ("localhost", "flag")}
    compare(replace(given, values=more | dict(given.values)))
    return reference.load(given)


settings_of = partial(loading.settings_of, load=load)
refusal_of = partial(loading.refusal_of, load=load)
