"""Takes the commands from the operators' pages, and notices what a test leaves out.

A test says with `follows` which sections it is responsible for. It must run each of their code
blocks, and must come across everything that they set in `code font`: in a block that it has run,
in that block's output, or in a text that it has passed to `Reader.saw`. Flags and variables may
instead be in a program's help, and `Reader.understands` excuses a pattern.

Every section runs on ticketingd. At least one test of each page also runs on ticketing-server.
"""

from __future__ import annotations

import functools
import re
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
from hosts import ADMIN, REFERENCE, TICKETINGD, Host, Setup
from ticketing_server.settings.table import SETTINGS

from tools.builds.environments import ROOT

PAGES = (
    *(ROOT / "docs" / name for name in ("server.md", "cluster.md", "ports.md", "logs.md")),
    *sorted(set(ROOT.glob("docs/operate/*.md")) - {ROOT / "docs/operate/move.md"}),  # a redirect
)
NEED_SYSTEMD = {
    "nodes.md#use-another-data-directory",
    "backup.md#back-up-every-hour",
    "backup.md#special-cases-of-the-timer",
    "upgrade.md#switch-to-the-packages-unit",
}
"""The sections that `deploy/machines` follows instead, because they need real systemd."""
FIND_DATA_DIR = "backup.md#find-the-data-directory"
"""The step that a reader takes before any block that needs its variable."""
_BLOCK = re.compile(r"^ *```\w*\n(.*?)^ *```$", re.DOTALL | re.MULTILINE)
_PLACEHOLDER = re.compile(r"[A-Z]+")


def on(*setups: Setup) -> pytest.MarkDecorator:
    """Run a test once with each of these setups, instead of once with ticketingd."""
    return pytest.mark.parametrize("site", setups, indirect=True, ids=str)


on_both_servers = on(Setup(TICKETINGD), Setup(REFERENCE))
starts_with_reference = on(Setup(REFERENCE))
"""For a test that moves to ticketingd itself."""
EMERGENCY = Setup(TICKETINGD, is_alone=True, has_mount=True)
"""The hardest case for a repair: no Python tools, and a directory that can't be renamed."""


def sections(pages: Sequence[Path] = PAGES) -> dict[str, str]:
    """Return each section's text by `page.md#anchor`. A page's first section is just `page.md`."""
    found = {}
    for page in pages:
        name = path = page.name
        found[name], is_code = "", False
        for line in page.read_text().splitlines(keepends=True):
            is_code ^= line.lstrip().startswith("```")
            if not is_code and (heading := re.match(r"##+ (.*)", line)):
                anchor = re.sub(r"[^\w -]", "", heading[1].lower()).replace(" ", "-")
                name = f"{path}#{anchor}"
            found[name] = found.get(name, "") + line
    return found


@functools.cache
def _help() -> str:
    admin = Path(sys.executable).with_name("ticketing-admin")
    server = admin.with_name("ticketing-server")
    commands = [[admin, name] for name in ("tickets", "transfer", "restore", "recover")]
    commands += [[server, "certificates"]]
    texts = [subprocess.check_output([*words, "--help"], text=True) for words in commands]
    return " ".join([*texts, *(f"{each.flag} {each.env}" for each in SETTINGS), "TICKETING_SECRET"])


def _has(text: str, words: str) -> bool:
    return re.search(rf"(?<![\w-]){re.escape(words)}(?![\w-])", text) is not None


class Reader:
    """Follows the pages, and remembers what it has run and seen."""

    def __init__(self, pages: Sequence[Path] = PAGES) -> None:
        self.sections = sections(pages)
        self._used: set[str] = set()
        self._seen: list[str] = []

    def blocks(self, section: str) -> list[str]:
        return _BLOCK.findall(self.sections[section])

    def use(self, block: str) -> str:
        """Return a block that the test is about to use in another way than `run`."""
        self._used.add(block)
        return self.saw(block)

    def run(self, block: str, *hosts: Host, code: int = 0) -> str:
        """Paste a block on each host in turn, and return the output."""
        script = self.use(block)
        if "${DATA_DIR" in block:
            script = self.use(*self.blocks(FIND_DATA_DIR)) + block
        return self.saw("".join(host.run(script, code) for host in hosts))

    def saw(self, text: str) -> str:
        """Note something that the page makes its reader type or look at."""
        self._seen.append(text)
        return text

    def understands(self, *notations: str) -> None:
        """Note patterns that no program prints literally. The test must try an example of each."""
        self._seen += notations

    def admin(self, host: Host, words: str, code: int = 0) -> str:
        """Run a command that a sentence names."""
        self.saw(f"{ADMIN} {words}")
        return self.saw(host.admin(words, code))

    def get(self, host: Host, path: str) -> str:
        """Open an HTTP page that a sentence names."""
        text = host.get(path)
        assert text
        assert "doesn't exist" not in text
        self.saw(path)
        return self.saw(text)

    def omissions(self, section: str) -> Iterator[str]:
        """Yield the blocks of a section that weren't run, and the names that weren't seen."""
        yield from (block for block in self.blocks(section) if block not in self._used)
        seen = "\n".join(self._seen)
        for span in re.findall(r"`([^`]+)`", _BLOCK.sub("", self.sections[section])):
            if _has(seen, span):
                continue
            words = [word.strip("[]") for word in span.split()]
            flags = [word for word in words if word.startswith(("--", "TICKETING_"))]
            rest = [w for w in words if w not in flags and not _PLACEHOLDER.fullmatch(w)]
            is_known = all(_has(seen, flag) or _has(_help(), flag) for flag in flags)
            if not is_known or not (_has(seen, " ".join(rest)) if rest else flags):
                yield span


def follows(*names: str) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Make a test, which has the argument `reader`, fail if it omits a part of these sections."""

    def decorate(test: Callable[..., None]) -> Callable[..., None]:
        @functools.wraps(test)
        def checked(*, reader: Reader, **others: Any) -> None:
            test(reader=reader, **others)
            omitted = {name: found for name in names if (found := list(reader.omissions(name)))}
            assert not omitted, f"the page has these, but the test didn't meet them: {omitted}"

        checked.sections = names
        return checked

    return decorate
