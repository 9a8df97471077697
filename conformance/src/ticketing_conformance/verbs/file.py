"""The `file …` script commands, which create and check a case's files."""

import itertools
import os
import textwrap
from pathlib import Path
from typing import Any

from ticketing_conformance.script.context import Arguments, Context, StepFailed


class FileVerbs:
    """Implements the `file …` script commands, which CASES.md describes."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def do(self, arguments: Arguments) -> dict[str, Any]:
        """Execute one step of a test script, and return its result fields."""
        word = arguments.word(0, "what to do")
        if word in ("new", "copy", "folder"):
            return self._create(word, arguments)
        path = Path(arguments.word(1, "a path"))
        if word == "remove":
            path.unlink()
            return {}
        if word == "number":
            return {"value": int(path.read_text() or "0")}
        if word != "rising":
            raise StepFailed(f"file has no verb {word}")
        tokens = [int(line) for line in Path(f"{path}.tokens").read_text().split()]
        for earlier, later in itertools.pairwise(tokens):
            if later <= earlier:
                raise StepFailed(f"token {later} follows {earlier} in {path.name}.tokens")
        return {"count": len(tokens)}

    def _create(self, word: str, arguments: Arguments) -> dict[str, Any]:
        name = arguments.text("as", "f")
        path = self._context.directory / arguments.text("name", name)
        if word == "new":
            path.write_bytes(b"")
        elif word == "copy":
            content = Path(arguments.word(1, "a path")).read_bytes()
            if arguments.has("form"):
                content = _rewritten(content.decode(), arguments.text("form"))
            if arguments.has("after"):
                content = Path(arguments.text("after")).read_bytes() + content
            path.write_bytes(content)
        if (size := arguments.optional_integer("size")) is not None:
            _extend(path, size, arguments.data("fill", b""))
        values = {"path": str(path)}
        self._context.variables[name] = values
        return values


def _extend(path: Path, size: int, fill: bytes) -> None:
    """Give a file this size by repeating `fill`, or else with a hole, which takes no space."""
    if fill:
        path.write_bytes(path.read_bytes() + fill * (size // len(fill) + 1))
    os.truncate(path, size)


def _rewritten(text: str, form: str) -> bytes:
    """Return a text as it is after a paste into YAML, or in another encoding."""
    if form == "indented":
        return textwrap.indent(text, "    ").encode()
    if form == "indented-after-first-line":
        return textwrap.indent(text, "\t").lstrip().encode()
    return text.encode(form)
