"""Sends a browser from the former address of a page or a heading to the present one."""

from __future__ import annotations

import json
import tomllib
from collections.abc import Callable
from pathlib import Path

from tools.site.markdown import anchors, read

MOVED: dict[str, dict[str, str]] = tomllib.loads(
    Path(__file__).with_suffix(".toml").read_text("utf-8")
)
# A link to PROTOCOL.md finds any rule or frame, whichever page shows it.
MOVED["spec/PROTOCOL.md"] |= {
    anchor: f"{page}#{anchor}"
    for page in ("spec/library-rules.md", "spec/version-3.md")
    for anchor in sorted(anchors(read(page)))
    if anchor.startswith("req-") or anchor.endswith("-version-3")
}


def script(page: str, url_of: Callable[[str], str]) -> str:
    """Return the script for a page, or "". `url_of` returns a page's address, seen from there."""
    targets = []
    for anchor, target in MOVED.get(page, {}).items():
        name, mark, heading = target.partition("#")
        targets.append((anchor, url_of(name) + mark + heading))
    if not targets:
        return ""
    # A server never sees the anchor, so only the browser can choose.
    return f"""<script>{{
  const moved = new Map({json.dumps(targets)});
  const target = moved.get(location.hash.slice(1)) ?? moved.get("*");
  if (target) location.replace(target);
}}</script>
"""
