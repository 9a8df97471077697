"""Checks the links of the Markdown pages, and those of the built site."""

import sys
from collections.abc import Iterator
from functools import cache
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

from tools.builds.environments import ROOT
from tools.site.markdown import anchors, repository_files, resolve, targets


def broken_in_markdown(root: Path, pages: list[str]) -> Iterator[str]:
    """Yield a message for each link to a missing file or heading."""
    anchors_of = cache(lambda name: anchors((root / name).read_text("utf-8")))
    for page in pages:
        for target in targets((root / page).read_text("utf-8")):
            name, anchor = resolve(page, target) or (page, "")
            if not (root / name).exists():
                yield f"{page}: no file {name}"
            elif anchor and name.endswith(".md") and anchor not in anchors_of(name):
                yield f"{page}: no heading #{anchor} in {name}"


class _Page(HTMLParser):
    """The ids of an HTML page, and the tag and address of everything that it refers to."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.ids: set[str] = set()
        self.references: set[tuple[str, str]] = set()
        self.feed(path.read_text("utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.ids.add(value)
            elif value and name in ("href", "src"):
                self.references.add((tag, value))


def broken_in_site(site: Path) -> Iterator[str]:
    """Yield a message for each broken link, and for anything that is loaded from the internet."""
    parsed = cache(_Page)
    for path in sorted(site.resolve().rglob("*.html")):
        name = path.relative_to(site.resolve())
        # Other tools write the API references, and the links of the 404 page depend on the host.
        if name.parts[0] in ("api", "404.html"):
            continue
        for tag, address in sorted(parsed(path).references):
            url = urlsplit(address)
            destination = (path.parent / unquote(url.path)).resolve() if url.path else path
            if url.scheme or url.netloc:
                if tag != "a":
                    yield f"{name}: loads {address}"
            elif not destination.is_file():
                yield f"{name}: no file {url.path}"
            elif url.fragment and unquote(url.fragment) not in parsed(destination).ids:
                yield f"{name}: no anchor {address}"


def main() -> int:
    """Check all Markdown pages, print any broken links, and return 1 if there were any."""
    pages = repository_files("*.md")
    problems = list(broken_in_markdown(ROOT, pages))
    print("\n".join(problems) if problems else f"{len(pages)} pages, every link leads somewhere")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
