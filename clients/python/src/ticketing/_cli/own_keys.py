"""Makes the keys that `check` and `bench` lock, inside the prefix of a team's secret."""

import re
from collections.abc import Iterator

from ticketing._wire import constants_gen as c
from ticketing.errors import AuthError

_NAMED_PREFIX = r"keys that begin with (.+)"
_ESCAPE = rb"%([0189A-F][0-9A-F]|7F)"
"""The server escapes only bytes that aren't printable ASCII, so any other `%` is literal."""


def own_key(prefix: bytes, name: str) -> bytes:
    """Return the key for a name. If the prefix leaves too little room, keep the name's end."""
    return prefix + name.encode()[len(prefix) - c.KEY_BYTES_MAX :]


def prefixes_in(refusal: AuthError) -> Iterator[bytes]:
    """Yield what the prefix in a `forbidden` error can stand for, the likelier reading first."""
    if found := re.search(_NAMED_PREFIX, str(refusal)):
        shown = found[1].encode()
        unescaped = re.sub(_ESCAPE, lambda escape: bytes([int(escape[1], 16)]), shown)
        yield from dict.fromkeys((unescaped, shown))


def needs_prefix(refusal: AuthError) -> AuthError:
    """Return the error for a secret whose prefix can't be read from the server's refusal."""
    return AuthError(f"{refusal} (the server may have cut the prefix short: pass it in --prefix)")
