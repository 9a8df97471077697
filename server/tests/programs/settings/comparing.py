"""Runs the reference's tests of the settings for clusters and /status.

Whenever a test loads settings, ticketingd gets them too. It must arrive at the same values and
warnings, or at the same error.
"""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from ticketing_server.cli import _settings_text
from ticketing_server.driver.environment import clean_environment
from ticketing_server.settings.load import Given, SettingsError, load
from ticketing_server.settings.table import Settings

from tests.patience import WAIT_S
from tests.programs.clients import test_restricted_secrets as restricted
from tests.programs.settings.test_modes import *  # noqa: F403
from tests.settings import test_settings
from tests.settings import test_settings_as_written as as_written

pytestmark = pytest.mark.slow

ABOUT_THE_MACHINE = re.compile("--max-memory|ulimit")


def plain(text: str) -> str:
    """Return a message without what the servers word differently."""
    text = re.sub(r"`[^`]* secret`", "`secret`", text)
    return text.replace('"', "'")


def compare(program: str, given: Given) -> None:
    def run(*words: str) -> subprocess.CompletedProcess[str]:
        flags = [f"--{name}={text}" for name, (text, by) in given.values.items() if by == "flag"]
        env = clean_environment() | dict(given.env)
        return subprocess.run(
            [program, *flags, *words], env=env, capture_output=True, text=True, timeout=WAIT_S
        )

    printed = run("--print-settings")
    try:
        settings = load(given)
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
    log = run("--check", "--log-format=json", *missing).stderr.splitlines()
    warnings = [json.loads(line)["text"] for line in log if line.startswith("{")]
    ours = sorted(plain(text) for text in warnings if not ABOUT_THE_MACHINE.search(text))
    assert ours == sorted(map(plain, settings.warnings))


@pytest.fixture(autouse=True)
def _ask_ticketingd_too(program: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    compared = []

    def load_in_both(given: Given) -> Settings:
        # In memory mode, ticketingd needs this setting to have /status at all.
        more = {} if given.text("http-listen") == "off" else {"http-host": ("localhost", "flag")}
        compare(program, replace(given, values=more | dict(given.values)))
        compared.append(given)
        return load(given)

    for module in (test_settings, restricted):
        monkeypatch.setattr(module, "load", load_in_both)
    yield
    assert compared


test_a_token_file = as_written.test_a_token_file_reads_like_the_clean_one
test_an_ambiguous_token = as_written.test_a_token_that_could_mean_two_is_refused
test_too_much_access = restricted.test_files_that_would_open_too_much_are_refused_at_the_start
test_ports_that_bypass_access = restricted.test_ports_that_bypass_the_access_file_get_a_warning


@pytest.mark.parametrize("text", ["", "short", "two words of a sentence", "x" * 1_025])
def test_what_is_no_token(text: str, tmp_path: Path) -> None:
    (path := tmp_path / "token").write_text(text)
    assert "one token" in test_settings.refusal_of(http_token_file=str(path))


def test_http_beyond_loopback_without_a_token() -> None:
    assert test_settings.settings_of(http_listen="0.0.0.0:1").warnings
