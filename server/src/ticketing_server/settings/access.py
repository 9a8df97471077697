"""Reads access files, which give each secret the prefix of the keys that it may use.

`spec/access-files.txt` defines the format.
"""

import re
from collections.abc import Collection, Iterable
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from ticketing_server.protocol.constants_gen import KEY_BYTES_MAX
from ticketing_server.settings import secrets as secret_files
from ticketing_server.settings.secrets import (
    EXACT,
    INVISIBLE,
    NAME,
    Secret,
    lines_of,
    read_small_file,
)

ALL_KEYS = b""
"""The prefix of a secret that isn't restricted."""
_BLANKS = re.compile(rb"[ \t]+")
_QUOTE = re.compile(rb"""["'`]|\xe2\x80[\x98-\x9f]""")

CAUSES = {
    **{cause: secret_files.CAUSES[cause] for cause in ("nul", "utf-8", "invisible")},
    "empty": "it contains no rule",
    "name": "it must start with a name of 1 to 32 characters (A-Z a-z 0-9 . _ -) and a space",
    "missing": "there is no prefix after the name; for all keys, write *",
    "space": "there is a space or tab after the prefix; remove it",
    "comment": secret_files.CAUSES["comment"],
    "several": "a secret has only one prefix, without spaces or commas",
    "quotes": "the prefix is in quotes; remove them",
    "star": "a * can only stand alone, or once at the end of a prefix",
    "length": f"a prefix must have 1 to {KEY_BYTES_MAX} bytes",
    "twice": "an earlier line has the same name, but a secret has only one prefix",
}
"""Why a file is refused, by the words that `spec/access-files.txt` uses."""
_EXACT_HINT = ". To use a prefix exactly as it is written, write `NAME:exact PREFIX`"


class Rule(NamedTuple):
    """One line of an access file."""

    name: str
    prefix: bytes
    line: int


def read_access_file(path: Path) -> tuple[Rule, ...]:
    """Read an access file, raising OSError or ValueError on failure."""
    return parse_rules(read_small_file(path))


def parse_rules(data: bytes) -> tuple[Rule, ...]:
    """Parse the contents of an access file.

    If a line is invalid, the ValueError gives its number and the cause, but nothing from the line,
    because the file may be a secret file that was given by mistake.
    """
    rules: dict[str, Rule] = {}
    for number, line in lines_of(data):
        entry = line.lstrip(b" \t")
        if not entry or entry.startswith(b"#"):
            continue
        try:
            name, prefix = _parse_entry(entry)
            if name in rules:
                raise ValueError(CAUSES["twice"])
        except ValueError as error:
            raise ValueError(f"line {number}: {error}") from None
        rules[name] = Rule(name, prefix, number)
    if not rules:
        raise ValueError(CAUSES["empty"])
    return tuple(rules.values())


def _parse_entry(entry: bytes) -> tuple[str, bytes]:
    name, _, prefix = entry.partition(b" ")
    is_exact = name.endswith(EXACT)
    if is_exact:
        name = name.removesuffix(EXACT)
    else:
        name, *rest = _BLANKS.split(entry, maxsplit=1)
        prefix = b"".join(rest)
    if not NAME.fullmatch(name):
        raise ValueError(CAUSES["name"])
    if not prefix:
        raise ValueError(CAUSES["missing"])
    if not is_exact:
        if cause := _ambiguity(prefix):
            raise ValueError(CAUSES[cause] + _EXACT_HINT)
        prefix = prefix.removesuffix(b"*")
    if len(prefix) > KEY_BYTES_MAX:
        raise ValueError(f"{CAUSES['length']} (got {len(prefix)})")
    return name.decode("ascii"), prefix


def _ambiguity(prefix: bytes) -> str | None:
    """Return the reason why a prefix could mean two things, if there is one."""
    checks = {
        "invisible": INVISIBLE.search(prefix.decode().replace("\t", " ")),
        "space": prefix.endswith((b" ", b"\t")),
        "comment": re.search(rb"(\A|[ \t])#|[ \t](//|;)", prefix),
        "quotes": _QUOTE.match(prefix),
        "several": re.search(rb"[ \t,]", prefix),
        "star": b"*" in prefix[:-1],
    }
    return next((cause for cause, applies in checks.items() if applies), None)


def restrict(secrets: Collection[Secret], rules: Collection[Rule]) -> tuple[Secret, ...]:
    """Return the secrets, each with the prefix from its rule, or with None if it has no rule.

    Raise ValueError if the two files contradict each other.
    """
    values = {secret.value for secret in secrets}
    for rule in rules:
        # Refusals show the prefix to clients.
        if rule.prefix in values:
            raise ValueError(f"line {rule.line}: the prefix is a secret; is this the secret file?")
    by_name = {rule.name: rule for rule in rules}
    by_value: dict[bytes, tuple[Secret, bytes]] = {}
    for secret in secrets:
        if (found := by_name.get(_written_name(secret))) is not None:
            other, prefix = by_value.setdefault(secret.value, (secret, found.prefix))
            if prefix != found.prefix:
                raise ValueError(
                    f"{other.name!r} and {secret.name!r} are the same secret, but have different"
                    " rules; give each name a secret of its own"
                )
    prefixes = {value: prefix for value, (_, prefix) in by_value.items()}
    return tuple(replace(secret, prefix=prefixes.get(secret.value)) for secret in secrets)


def narrower(old: Secret, new: Secret) -> Secret:
    """Return the secret with access to just those keys that both of its prefixes allow."""
    if old.prefix is None or new.prefix is None:
        return replace(old, prefix=None)
    short, long = sorted((old.prefix, new.prefix), key=len)
    return replace(old, prefix=long if long.startswith(short) else None)


def without_rule(secrets: Iterable[Secret], rules: Iterable[Rule]) -> list[str]:
    """Return a message for each secret whose name has no rule."""
    names = {rule.name for rule in rules}
    return [
        f"the secret {secret.name!r} has no rule; add a line with its name and a prefix, or with"
        " its name and * for all keys"
        for secret in secrets
        if _written_name(secret) not in names
    ]


def without_secret(secrets: Collection[Secret], rules: Iterable[Rule]) -> list[str]:
    """Return a warning for each rule that names no secret."""
    names = {_written_name(secret) for secret in secrets}
    values = {secret.value for secret in secrets}
    return [
        f"line {rule.line} of the access file has no effect, because no secret has"
        f" {'that name' if rule.name.encode() in values else f'the name {rule.name!r}'}"
        for rule in rules
        if rule.name not in names
    ]


def check_apart(secrets: Iterable[Secret], what: str, values: Collection[bytes]) -> None:
    """Raise ValueError if a restricted secret is one of `values`, which open `what`."""
    privileged = set(values)
    for secret in secrets:
        if secret.prefix != ALL_KEYS and secret.value in privileged:
            raise ValueError(
                f"the secret {secret.name!r} is restricted, but would also open {what}; use"
                " another secret for that"
            )


def _written_name(secret: Secret) -> str:
    return secret.hidden_name or secret.name
