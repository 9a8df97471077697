"""Fails if the public API of the released crate was changed or removed.

Usage: `check_api.py RELEASED_REPOSITORY`. Compares the signatures that rustdoc shows, which include
trait implementations and auto traits such as Send.
"""

import html
import re
import shutil
import subprocess
import sys
from pathlib import Path

CRATE = Path(__file__).resolve().parents[1]
TARGET = CRATE / "target"
HEADER = re.compile(r'<h[34] class="code-header">(.*?)</h[34]>', re.DOTALL)
DECLARATION = re.compile(r'<pre class="rust item-decl">(.*?)</pre>', re.DOTALL)


def signatures(crate: Path) -> set[str]:
    """Return a line for each public item, method, variant and trait implementation."""
    pages = TARGET / "doc" / "ticketing"
    shutil.rmtree(pages, ignore_errors=True)
    command = ["cargo", "doc", "--quiet", "--no-deps", "--all-features", "--target-dir", TARGET]
    subprocess.run(command, cwd=crate, check=True)
    found = set()
    for page in pages.rglob("*.*.html"):
        own = page.read_text("utf-8").partition('id="blanket-implementations"')[0]
        if "Redirecting to" in own:
            continue
        # A type's declaration changes when it gains a variant, which has its own header.
        is_type = page.name.startswith(("struct.", "enum."))
        for text in [
            "exists",
            *HEADER.findall(own),
            *([] if is_type else DECLARATION.findall(own)),
        ]:
            words = html.unescape(re.sub(r"<[^>]*>", "", text)).split()
            if page.name == "constant.VERSION.html":
                words = words[:4]  # Every release has its own value.
            found.add(f"{page.relative_to(pages).with_suffix('')}: {' '.join(words)}")
    return found


def main() -> int:
    """Print what is missing, and return 3 if anything is."""
    released = signatures(Path(sys.argv[1]) / "clients" / "rust")
    if not any("fn acquire(" in line for line in released):
        raise SystemExit("rustdoc's pages have changed, so no signature was found")
    missing = released - signatures(CRATE)
    for line in sorted(missing):
        print(f"break: changed or removed: {line}")
    print(f"{len(released)} facts checked")
    return 3 if missing else 0


if __name__ == "__main__":
    raise SystemExit(main())
