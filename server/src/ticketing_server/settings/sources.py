"""Reads settings from flags and environment variables, and reports invalid ones."""

import os
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ticketing_server.settings import hints
from ticketing_server.settings.addresses import LongPathError
from ticketing_server.settings.as_written import (
    about_quotes,
    repaired,
    stray_directory,
    trimmed,
    unexpanded_socket,
    unwrapped,
    variables,
)
from ticketing_server.settings.mix_ups import mistaken_for_secret, secret_for_path
from ticketing_server.settings.permissions import unreadable
from ticketing_server.settings.secrets import Secret, check_secret
from ticketing_server.settings.table import BY_NAME, SETTINGS, TlsFiles
from ticketing_server.settings.values import DURATION_EXAMPLES

_SHOWN_BYTES_MAX = 200
_SECRET_VARIABLES = ("TICKETING_SECRET", "TICKETING_ADMIN_SECRET", "TICKETING_CLUSTER_SECRET")


class SettingsError(Exception):
    """Raised if a setting is invalid.

    The message names the setting, lists the allowed values, and suggests a corrected command line.
    """


@dataclass(frozen=True, slots=True)
class Given:
    """The raw settings supplied by the user.

    `values` maps each setting name to a (text, source) pair. The source is `flag` or `env`.
    """

    values: Mapping[str, tuple[str, str]]
    env: Mapping[str, str] = field(repr=False)

    def text(self, name: str) -> str:
        """Return a setting's raw value, or its default if it isn't set."""
        return self.values[name][0] if name in self.values else BY_NAME[name].default

    def source(self, name: str) -> str:
        """Return the source of a setting's value: `flag`, `env` or `default`."""
        return self.values[name][1] if name in self.values else "default"

    def called(self, name: str) -> str:
        """Return the flag or environment variable that was used to set `name`."""
        return BY_NAME[name].env if self.source(name) == "env" else BY_NAME[name].flag

    def corrected(self, changes: Mapping[str, str | None]) -> str:
        """Return the user's command line with `changes` applied.

        A value of None removes the setting.
        """
        env: list[str] = []
        argv: list[str] = []
        for name, (text, source) in self.values.items():
            new = changes.get(name, text)
            if new is None:
                continue
            if source == "env":
                env.append(f"{BY_NAME[name].env}={shlex.quote(new)}")
            else:
                argv += [BY_NAME[name].flag, new]
        for name, new in changes.items():
            if new is not None and name not in self.values:
                argv += [BY_NAME[name].flag, new]
        return " ".join([*env, hints.program(), *map(shlex.quote, argv)])

    def refusal(
        self, what: str, changes: Mapping[str, str | None], before: str = ""
    ) -> SettingsError:
        """Return an error whose message suggests a corrected command line."""
        return SettingsError(f"{what}\n  try: {before}{self.corrected(changes)}")


def gather(flags: Mapping[str, Sequence[str]], env: Mapping[str, str]) -> Given:
    """Merge flags and environment variables.

    Flags take precedence. White space around a setting is dropped, and empty variables are ignored.
    Raise SettingsError if a single-value flag is repeated, or if a value could mean two things.
    """
    env = variables(env)
    written: dict[str, tuple[str, str]] = {}
    for setting in SETTINGS:
        texts = flags.get(setting.name, ())
        if len(texts) > 1 and not setting.several:
            raise SettingsError(f"{setting.flag} can only have one value (got {len(texts)})")
        if texts:
            written[setting.name] = (",".join(texts), "flag")
        elif trimmed(env.get(setting.env, "")):
            written[setting.name] = (env[setting.env], "env")
    given = Given({name: (trimmed(text), by) for name, (text, by) in written.items()}, env)
    _check_variables(given)
    for name in _SECRET_VARIABLES:
        if problem := mistaken_for_secret(name, env.get(name, "")):
            raise SettingsError(problem)
    if given.text("data-dir") and (problem := stray_directory(written["data-dir"][0])):
        raise SettingsError(f"{given.called('data-dir')}: {problem}")
    return given


def _check_variables(given: Given) -> None:
    """Raise SettingsError if a variable contains more of an env file than its value."""
    texts = {name: text for name, (text, source) in given.values.items() if source == "env"}
    for name, text in texts.items():
        if re.search(r"[\r\n][^\S\r\n]*\w+=", text):
            # The value isn't shown, because one of those lines may set a secret.
            raise SettingsError(
                f"{given.called(name)} contains more lines of an env file; save the file with LF"
                " line endings"
            )
        if problem := secret_for_path(given.called(name), text):
            raise SettingsError(problem)
    meant = {name: unwrapped(text) or None for name, text in texts.items()}
    for name, text in texts.items():
        if meant[name] != text:
            raise given.refusal(
                f"{given.called(name)} contains quotes or a comment, which an env file may have"
                f" passed on (got {shown(text)}); if they belong to it, use {BY_NAME[name].flag}",
                meant,
            )


def shown(text: str) -> str:
    """Quote a value for an error message, truncating it if necessary."""
    quoted = ascii(text)
    return quoted if len(quoted) <= _SHOWN_BYTES_MAX else quoted[:_SHOWN_BYTES_MAX] + "…'"


def value_of(given: Given, name: str) -> Any:
    """Return a setting's parsed value, or None if it is unset and has no default."""
    setting = BY_NAME[name]
    text = given.text(name)
    if not text and name not in given.values:
        return None
    try:
        return setting.parse(text)
    except ValueError as error:
        if isinstance(error, LongPathError) and "unix:" in setting.takes:
            raise SettingsError(f"{given.called(name)}: {error} (got {error.size})") from None
        problem = f"{given.called(name)} must be {setting.takes} (got {shown(text)})"
    if cause := unexpanded_socket(text):
        raise SettingsError(f"{given.called(name)}: {cause}")
    problem += about_quotes(text)
    if (meant := repaired(text, setting.parse, setting.example)) is not None:
        raise given.refusal(problem, {name: meant})
    # A command with another value would be pasted, and could weaken the setting.
    examples = DURATION_EXAMPLES if setting.takes.startswith("a duration") else setting.example
    raise SettingsError(f"{problem}\n  a value is written like {examples}")


def read_file(given: Given, name: str, read: Callable[[Path], Any], path: Path, holds: str) -> Any:
    """Call `read` on the file that a setting points to.

    `holds` describes the expected contents, for use in the error message.
    """
    called = given.called(name)
    named = shown(str(path))
    try:
        return read(path)
    except OSError as error:
        problem = f"{called}: {named} {unreadable(path, error)}"
        if isinstance(error, FileNotFoundError) and os.path.isdir(path.parent):
            raise given.refusal(problem, {}, before=make_secret(str(path))) from None
    except ValueError as error:
        problem = f"{called} must be a file with {holds} (got {named}: {error})"
    raise SettingsError(problem)


def make_secret(path: str) -> str:
    """Return a shell command that creates a secret file, or nothing if the file exists.

    It ends with `&&`, so that another command can be appended.
    """
    if os.path.lexists(path):
        return ""
    return f"(umask 077; {hints.program()} secret > {shlex.quote(path)}) && "


def secrets_of(
    given: Given,
    path: Path | None,
    setting: str,
    env: str,
    read: Callable[[Path], tuple[Secret, ...]],
    check: Callable[[tuple[Secret, ...]], tuple[Secret, ...]],
) -> tuple[Secret, ...]:
    """Return the secrets from a file, or the single secret from an environment variable."""
    text = given.env.get(env, "")
    if path is not None:
        if text:
            raise given.refusal(
                f"{given.called(setting)} and {env} are both set; use only one of them",
                {},
                before=f"unset {env}; ",
            )
        found: tuple[Secret, ...] = read_file(given, setting, read, path, "lines of `name secret`")
        return found
    if not text:
        return ()
    if text.endswith("\r"):
        raise SettingsError(
            f"{env} ends with a carriage return, and secrets are never trimmed; save the env file"
            " with LF line endings instead of CRLF"
        )
    if text.endswith("\n"):
        raise SettingsError(
            f"{env} ends with a line break, and secrets are never trimmed; remove it, or use"
            f" {BY_NAME[setting].flag}"
        )
    try:
        return check((check_secret("default", os.fsencode(text)),))
    except ValueError as error:
        raise given.refusal(
            f"{env}: {error}", {}, before=f'{env}="$({hints.program()} secret)" '
        ) from None


def tls_files(given: Given, values: Mapping[str, Any], prefix: str = "") -> TlsFiles | None:
    """Return the TLS files from the settings whose names start with `prefix`.

    Return None if no files are configured. For connections between nodes, the files must include a
    CA certificate.
    """
    is_peer = prefix == "peer-"
    names = [f"{prefix}tls-{part}" for part in ("cert", "key", "ca" if is_peer else "client-ca")]
    cert, key, client_ca = (values[name] for name in names)
    if cert is None and key is None and client_ca is None:
        return None
    needed = names if is_peer else names[:2]
    missing = [name for name in needed if values[name] is None]
    if missing:
        *most, last = (BY_NAME[name].flag for name in needed)
        raise given.refusal(
            f"TLS needs {', '.join(most)} and {last} together; missing:"
            f" {', '.join(BY_NAME[name].flag for name in missing)}",
            {name: BY_NAME[name].example for name in missing},
        )
    return TlsFiles(cert, key, client_ca, prefix)
