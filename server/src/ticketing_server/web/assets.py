"""Loads the web console's static files from the package."""

from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

_TYPES = {
    "html": "text/html; charset=utf-8",
    "css": "text/css; charset=utf-8",
    "js": "text/javascript; charset=utf-8",
    "svg": "image/svg+xml",
}
_POLICY = "; ".join(
    [
        "default-src 'none'",
        "script-src 'self'",
        "style-src 'self'",
        "img-src 'self'",
        "connect-src 'self'",
        "base-uri 'none'",
        "form-action 'none'",
        "frame-ancestors 'none'",
        # Require Trusted Types, so that even a script bug can't cause a lock key to be rendered as
        # HTML.
        "require-trusted-types-for 'script'",
        "trusted-types 'none'",
    ]
)


class Asset(NamedTuple):
    """One of the console's static files."""

    body: bytes
    content_type: str
    headers: tuple[tuple[str, str], ...]


def load_assets() -> Mapping[str, Asset]:
    """Return the console's static files, keyed by path."""
    found: dict[str, Asset] = {}
    for file in Path(__file__).with_name("console").iterdir():
        content_type = _TYPES.get(file.name.rpartition(".")[2])
        if content_type is not None:
            path = "/" if file.name == "index.html" else f"/console/{file.name}"
            found[path] = Asset(
                file.read_bytes(), content_type, (("Content-Security-Policy", _POLICY),)
            )
    return found
