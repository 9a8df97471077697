"""Reads the fenced code blocks of a Markdown page, so that tests can run them."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

_BLOCK = re.compile(r"^ *```(\w*)[^\n]*\n(.*?)^ *```$", re.DOTALL | re.MULTILINE)


@dataclass(frozen=True)
class Block:
    """A code block, and the text that introduces it."""

    language: str
    code: str
    """The lines between the fences, with their indentation and the last newline."""
    text_above: str
    """The text since the previous block, or since the start of the page."""

    def label(self, kind: str) -> str | None:
        """Return NAME if the line above the block is the comment `<!-- KIND: NAME -->`."""
        found = re.search(rf"<!-- {kind}: (.*) -->\n\Z", self.text_above)
        return found[1] if found else None


def parse_blocks(page: str) -> Iterator[Block]:
    """Yield a page's blocks in order."""
    end = 0
    for found in _BLOCK.finditer(page):
        yield Block(language=found[1], code=found[2], text_above=page[end : found.start()])
        end = found.end()


def code_blocks(page: str, language: str | None = None) -> list[str]:
    """Return the code of all blocks, or of those in one language."""
    return [block.code for block in parse_blocks(page) if language in (None, block.language)]


def named_block(page: str, name: str) -> str:
    """Return the code below the comment `<!-- test: NAME -->`, which must occur once."""
    found = [block.code for block in parse_blocks(page) if block.label("test") == name]
    if len(found) != 1:
        raise LookupError(f"the page must have one block named {name!r} (got {len(found)})")
    return found[0]
