"""Finds a path or a placeholder that was given for a secret, and a secret given for a path.

No message shows the value, because it may be a secret.
"""

import os
import re

_SECRET_FILES = ("_SECRET_FILE", "_TOKEN_FILE")
_RANDOM = re.compile(r"[A-Z+=]")
"""Almost every secret in base64 has one of these."""
_START = re.compile(r"\.\.?|~|\$[{A-Z_}]+")
_RELATIVE_PATH = re.compile(r"[a-z0-9._-]+(/[a-z0-9._-]+)+")
_PLACEHOLDER = re.compile(r"\$\{.*\}|\$\(.*\)|\{\{.*\}\}|\$[A-Z_][A-Z0-9_]*", re.DOTALL)
_HEX_SECRET_BYTES_MIN = 32
_PRIVATE_KEY_BYTES_MIN = 64


def mistaken_for_secret(variable: str, text: str) -> str:
    """Return an error message if a variable for a secret holds a path or a placeholder."""
    text = _unquoted(text)
    is_name = len(text) < _HEX_SECRET_BYTES_MIN and not _RANDOM.search(text)
    if _is_path(text) or _RELATIVE_PATH.fullmatch(text) or (is_name and os.path.isfile(text)):
        return (
            f"{variable} looks like the path of a file, but must be the secret itself; use"
            f" {variable}_FILE instead. If it is the secret, write it into a file for that variable"
        )
    if _PLACEHOLDER.fullmatch(text):
        return (
            f"{variable} looks like a placeholder that nothing has expanded, which anyone could"
            " guess; set it to the secret itself. If it is the secret, write `default:exact SECRET`"
            f" into a file, and use {variable}_FILE instead"
        )
    return ""


def secret_for_path(variable: str, text: str) -> str:
    """Return an error message if a variable for a file may hold its contents, or else nothing."""
    is_key = variable.endswith("_TLS_KEY") and len(text) >= _PRIVATE_KEY_BYTES_MIN
    if not (is_key or variable.endswith(_SECRET_FILES)):
        return ""
    if any(_is_path(path) or os.path.lexists(path) for path in (text, _unquoted(text))):
        return ""
    return (
        f"{variable} must be the path of a file, but there is no such file. Its value isn't shown,"
        " because it may be the secret itself"
    )


def _unquoted(text: str) -> str:
    return text.strip(" \t\r\n\"'")


def _is_path(text: str) -> bool:
    """Return whether a text begins like a path, and unlike a random secret with a slash."""
    first, slash, rest = text.partition("/")
    if not slash:
        return False
    is_plain = not _RANDOM.search(text)
    if first:
        return bool(_START.fullmatch(first)) or (is_plain and os.path.isdir(first))
    folder = rest.partition("/")[0]
    return is_plain or (len(folder) > 2 and os.path.isdir(f"/{folder}"))
