"""Reads the first secret of a secret file. `spec/secret-files.txt` defines the format."""

import os
import re

from ticketing._host.environment import unexpanded_hint
from ticketing._host.hidden import HiddenBytes
from ticketing._wire import constants_gen as c
from ticketing.errors import InvalidArgumentError

_EXACT = b":exact"
_NAME = rb"[A-Za-z0-9._-]{1,32}"
_SKIPPED = rb"[ \t]*(#*|#.*[ \t].*)"
_INVISIBLE = r"[\x01-\x1f\x7f-\xa0\xad\u1680\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000\ufeff]"
_ASSIGNMENT = rb"export |[^ ]* = |[^=]*(?i:secret|token)=|TICKETING_[^ =]*="
_QUOTED = rb"""(["'`]).*\1\Z"""
_CURLY_QUOTE = rb"\xe2\x80[\x98-\x9f]"

_EXACT_HINT = ". To use a secret exactly as it is written, write `NAME:exact SECRET`"
_AMBIGUITIES = {
    "hash": "it could be a comment or a secret; for a comment, put a space after the #",
    "tab": "it contains a tab; put one space between the name and the secret",
    "invisible": "it contains an invisible character, such as a no-break space; remove it",
    "space": "there is an extra space before or after the secret; remove it",
    "comment": "it seems to end with a comment; put the comment on a line that starts with `# `",
    "assignment": "it looks like the assignment of a variable; write only the secret",
    "quotes": "the secret is in quotes; remove them",
    "order": "the first word could be a name or the secret; write `name secret`, without a note",
}
_CAUSES = {cause: text + _EXACT_HINT for cause, text in _AMBIGUITIES.items()} | {
    "utf-8": "it is not valid UTF-8; save the file as UTF-8",
    "empty": "it contains no secret",
    "nul": "a secret must not contain NUL; save the file as UTF-8",
    "name": "the part before the space must be a name of 1 to 32 characters (A-Z a-z 0-9 . _ -)",
    "length": f"a secret must have 1 to {c.SECRET_BYTES_MAX} bytes",
    "twice": "an earlier line has the same name (a secret without a name is called `default`)",
}


class InvalidSecretFile(ValueError):
    """The file is invalid. The message shows nothing from it. Line 0 means the whole file."""

    def __init__(self, line: int, cause: str) -> None:
        super().__init__(f"line {line}: {_CAUSES[cause]}" if line else _CAUSES[cause])
        self.line = line
        self.cause = cause


def read_secret(path: str) -> bytes:
    """Return a file's first secret. Raise InvalidArgumentError if the server would refuse it."""
    try:
        with open(path, "rb") as file:
            data = file.read(c.SECRET_FILE_BYTES_MAX + 1)
    except OSError as error:
        text = f"TICKETING_SECRET_FILE {path!r} can't be read: {error.strerror}"
        if isinstance(error, FileNotFoundError):
            text += unexpanded_hint(path)
        raise InvalidArgumentError(text) from error
    if len(data) > c.SECRET_FILE_BYTES_MAX:
        limit = f"{c.SECRET_FILE_BYTES_MAX >> 20} MiB"
        raise InvalidArgumentError(f"TICKETING_SECRET_FILE {path!r}: it is larger than {limit}")
    try:
        return HiddenBytes(first_secret(data))
    except InvalidSecretFile as error:
        raise InvalidArgumentError(f"TICKETING_SECRET_FILE {path!r}: {error}") from None


def read_again(path: str) -> bytes:
    """Like `read_secret`, but never wait for a pipe that has taken the file's place."""
    if os.path.exists(path) and not os.path.isfile(path):
        raise InvalidArgumentError(f"TICKETING_SECRET_FILE {path!r} is not a file")
    return read_secret(path)


def first_secret(data: bytes) -> bytes:
    """Check all entries of a file and return the first secret, or raise InvalidSecretFile."""
    entries = _entries(data)
    secrets: dict[bytes, bytes] = {}
    for number, entry in entries:
        name, secret = _parse(entry, number, is_alone=len(entries) == 1)
        if name in secrets:
            raise InvalidSecretFile(number, "twice")
        secrets[name] = secret
    return next(iter(secrets.values()))


def _entries(data: bytes) -> list[tuple[int, bytes]]:
    """Return the lines that are neither blank nor comments, with their numbers."""
    try:
        text = data.decode("utf-8-sig")
    except UnicodeError:
        raise InvalidSecretFile(0, "utf-8") from None
    entries = []
    # A string would also be split at form feeds and at Unicode's separators.
    for number, line in enumerate(text.encode().splitlines(), 1):
        if b"\0" in line:
            raise InvalidSecretFile(number, "nul")
        if not re.fullmatch(_SKIPPED, line):
            entries.append((number, line.lstrip(b" ")))
    if not entries:
        raise InvalidSecretFile(0, "empty")
    return entries


def _parse(entry: bytes, number: int, *, is_alone: bool) -> tuple[bytes, bytes]:
    """Return an entry's name and secret."""
    name, space, secret = entry.partition(b" ")
    is_exact = name.endswith(_EXACT)
    if not is_exact and not space:
        name, secret = b"default", entry
    name = name.removesuffix(_EXACT)
    if not is_exact and (cause := _ambiguity(entry, secret, is_alone=is_alone)):
        raise InvalidSecretFile(number, cause)
    if not re.fullmatch(_NAME, name):
        raise InvalidSecretFile(number, "name")
    if not 1 <= len(secret) <= c.SECRET_BYTES_MAX:
        raise InvalidSecretFile(number, "length")
    may_be_note = len(secret) < c.SECRET_BYTES_WARN or b" " in secret
    if not is_exact and may_be_note and len(name) >= c.SECRET_BYTES_WARN:
        raise InvalidSecretFile(number, "order")
    return name, secret


def _ambiguity(entry: bytes, secret: bytes, *, is_alone: bool) -> str | None:
    """Return the reason why an entry could mean two secrets, if there is one."""
    checks = {
        "hash": entry.startswith(b"#") and not is_alone,
        "tab": b"\t" in entry,
        "invisible": re.search(_INVISIBLE, entry.decode()),
        "space": entry.endswith(b" ") or secret.startswith(b" "),
        "comment": any(mark in entry for mark in (b" #", b" // ", b" ; ")),
        "assignment": re.match(_ASSIGNMENT, entry),
        "quotes": re.match(_QUOTED, entry)
        or re.match(_QUOTED, secret)
        or re.match(_CURLY_QUOTE, secret),
    }
    return next((cause for cause, applies in checks.items() if applies), None)
