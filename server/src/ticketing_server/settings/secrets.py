"""Reads and creates secrets. `spec/secret-files.txt` defines the format of a secret file, which
the clients read too."""

import re
import secrets
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from ticketing_server.protocol.constants_gen import SECRET_FILE_BYTES_MAX
from ticketing_server.settings import hints

SECRET_BYTES_MAX = 1_024
SECRET_BYTES_ADVISED = 16
EXACT = b":exact"
NAME = re.compile(rb"[A-Za-z0-9._-]{1,32}")
_READABLE_NAME = re.compile(r"(([A-Z]?[a-z]{1,15}|[A-Z]{1,15}|[a-z]?\d{1,8})([._-]|\Z))+")
_SKIPPED = re.compile(rb"[ \t]*(#*|#.*[ \t].*)")
INVISIBLE = re.compile(
    r"[\x01-\x1f\x7f-\xa0\xad\u1680\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000\ufeff]"
)
_ASSIGNMENT = re.compile(rb"export |[^ ]* = |[^=]*(?i:secret|token)=|TICKETING_[^ =]*=")
_QUOTED = re.compile(rb"""(["'`]).*\1\Z""")
_CURLY_QUOTE = re.compile(rb"\xe2\x80[\x98-\x9f]")

CAUSES = {
    "empty": "it contains no secret",
    "nul": "it must not contain NUL; save the file as UTF-8",
    "hash": "it could be a comment or a secret; for a comment, put a space after the #",
    "utf-8": "it is not valid UTF-8; save the file as UTF-8",
    "tab": "it contains a tab; put one space between the name and the secret",
    "invisible": "it contains an invisible character, such as a no-break space; remove it",
    "space": "there is an extra space before or after the secret; remove it",
    "comment": "it seems to end with a comment; put the comment on a line that starts with `# `",
    "assignment": "it looks like the assignment of a variable; write only the secret",
    "quotes": "the secret is in quotes; remove them",
    "name": "the part before the space must be a name of 1 to 32 characters (A-Z a-z 0-9 . _ -)",
    "length": f"a secret must have 1 to {SECRET_BYTES_MAX} bytes",
    "order": "the first word could be a name or the secret; write `name secret`, without a note",
    "twice": "an earlier line has the same name (a secret without a name is called `default`)",
}
"""Why a file is refused, by the words that `spec/secret-files.txt` uses."""
_EXACT_HINT = ". To use a secret exactly as it is written, write `NAME:exact SECRET`"


@dataclass(frozen=True, slots=True)
class Secret:
    """A named secret. Only the name is ever displayed."""

    name: str
    value: bytes = field(repr=False)
    prefix: bytes | None = b""
    """The start of every key that a client with this secret may use, or None if it may use none."""
    hidden_name: str = field(default="", repr=False)
    """The name as it is written in the file, if `name` replaces it because it may be a secret."""


def new_secret() -> str:
    """Generate a random 256-bit secret, encoded as 43 URL-safe characters."""
    return secrets.token_urlsafe(32)


def parse_secrets(data: bytes) -> tuple[Secret, ...]:
    """Parse the contents of a secret file.

    If a line is invalid, the ValueError gives its number and the cause, but nothing from the line.
    """
    entries = _entries(data)
    found: dict[bytes, Secret] = {}
    for number, entry in entries:
        try:
            name, secret = _parse_entry(entry, number, is_alone=len(entries) == 1)
            if name in found:
                raise ValueError(CAUSES["twice"])
        except ValueError as error:
            raise ValueError(f"line {number}: {error}") from None
        found[name] = secret
    return tuple(found.values())


def _entries(data: bytes) -> list[tuple[int, bytes]]:
    entries = [(number, line) for number, line in lines_of(data) if not _SKIPPED.fullmatch(line)]
    if not entries:
        raise ValueError(CAUSES["empty"])
    return [(number, line.lstrip(b" ")) for number, line in entries]


def lines_of(data: bytes) -> list[tuple[int, bytes]]:
    """Return a file's lines, with their numbers. Raise ValueError if it isn't text in UTF-8."""
    try:
        text = data.decode("utf-8-sig")
    except UnicodeError:
        raise ValueError(CAUSES["utf-8"]) from None
    # A string would also be split at form feeds and at Unicode's separators.
    lines = list(enumerate(text.encode().splitlines(), start=1))
    for number, line in lines:
        if b"\0" in line:
            raise ValueError(f"line {number}: {CAUSES['nul']}")
    return lines


def _parse_entry(entry: bytes, number: int, *, is_alone: bool) -> tuple[bytes, Secret]:
    """Return the name as it is written, and the secret with a name that is safe to show."""
    name, space, value = entry.partition(b" ")
    is_exact = name.endswith(EXACT)
    if is_exact:
        name = name.removesuffix(EXACT)
    else:
        if not space:
            name, value = b"default", entry
        if cause := _ambiguity(entry, value, is_alone=is_alone):
            raise ValueError(CAUSES[cause] + _EXACT_HINT)
    if not NAME.fullmatch(name):
        raise ValueError(CAUSES["name"])
    secret = check_secret(name.decode("ascii"), value)
    if is_exact or not space:
        return name, secret
    # In `hunter2 for production`, the first word is the secret, and the rest is a note.
    may_be_note = len(value) < SECRET_BYTES_ADVISED or b" " in value
    is_long = len(name) >= SECRET_BYTES_ADVISED
    if may_be_note and is_long:
        raise ValueError(CAUSES["order"] + _EXACT_HINT)
    if may_be_note or (is_long and not _READABLE_NAME.fullmatch(secret.name)):
        return name, Secret(f"line-{number}", value, hidden_name=secret.name)
    return name, secret


def _ambiguity(entry: bytes, value: bytes, *, is_alone: bool) -> str | None:
    """Return the reason why an entry could mean two secrets, if there is one."""
    checks = {
        "hash": entry.startswith(b"#") and not is_alone,
        "tab": b"\t" in entry,
        "invisible": INVISIBLE.search(entry.decode()),
        "space": entry.endswith(b" ") or value.startswith(b" "),
        "comment": any(mark in entry for mark in (b" #", b" // ", b" ; ")),
        "assignment": _ASSIGNMENT.match(entry),
        "quotes": _QUOTED.match(entry) or _QUOTED.match(value) or _CURLY_QUOTE.match(value),
    }
    return next((cause for cause, applies in checks.items() if applies), None)


def check_secret(name: str, value: bytes) -> Secret:
    """Create a named secret, raising ValueError if the value is invalid."""
    if not 1 <= len(value) <= SECRET_BYTES_MAX:
        raise ValueError(f"{CAUSES['length']} (got {len(value)})")
    if any(byte in value for byte in b"\0\r\n"):
        raise ValueError("a secret must not contain NUL or line breaks")
    return Secret(name, value)


def read_secret_file(path: Path) -> tuple[Secret, ...]:
    """Read a secret file, raising OSError or ValueError on failure."""
    return parse_secrets(read_small_file(path))


def read_small_file(path: Path) -> bytes:
    """Read a file, raising ValueError if it is too large to be a file of secrets."""
    with path.open("rb") as file:
        data = file.read(SECRET_FILE_BYTES_MAX + 1)
    if len(data) > SECRET_FILE_BYTES_MAX:
        raise ValueError(f"it is larger than {SECRET_FILE_BYTES_MAX >> 20} MiB")
    return data


def read_token_file(path: Path) -> str:
    """Read a file that contains one bearer token, raising OSError or ValueError on failure."""
    (number, entry), *more = _entries(read_small_file(path))
    if more:
        raise ValueError(f"line {more[0][0]}: the file must contain only one token")
    try:
        # A token has no white space, so any around it can't belong to it.
        name, token = _parse_entry(entry.strip(), number, is_alone=True)
        if name != b"default" or not _fits_header(token.value):
            raise ValueError("this is not a valid token")
    except ValueError as error:
        raise ValueError(f"line {number}: {error}".replace("NAME:", "default:")) from None
    return token.value.decode("ascii")


def _fits_header(value: bytes) -> bool:
    return len(value) >= SECRET_BYTES_ADVISED and all(0x21 <= byte <= 0x7E for byte in value)


def check_admin_secrets(found: tuple[Secret, ...]) -> tuple[Secret, ...]:
    """Validate admin secrets, and return them unchanged.

    Raise ValueError if a secret is too short or can't be sent in an HTTP header.
    """
    for secret in found:
        if not _fits_header(secret.value):
            raise ValueError(
                f"the secret {secret.name!r} must have {SECRET_BYTES_ADVISED} to"
                f" {SECRET_BYTES_MAX:,} printable ASCII characters without spaces"
            )
    return found


def read_admin_secret_file(path: Path) -> tuple[Secret, ...]:
    """Read an admin secret file, raising OSError or ValueError on failure."""
    return check_admin_secrets(read_secret_file(path))


def weak_secrets(secrets_in_use: Iterable[Secret]) -> list[str]:
    """Return a warning for each secret that is too short."""
    return [
        f"the secret {secret.name!r} is shorter than {SECRET_BYTES_ADVISED} bytes and could be"
        f" guessed; `{hints.program()} secret` creates a better one"
        for secret in secrets_in_use
        if len(secret.value) < SECRET_BYTES_ADVISED
    ]
