"""Applies the `diff` block with which a page shows a variant of its example."""

import re

from tools.testing.code_blocks import code_blocks


def apply_diff(page: str, program: str) -> str:
    (diff,) = code_blocks(page, "diff")
    for old, new in re.findall(r"^-(.*\n)((?:\+.*\n)+)", diff, re.MULTILINE):
        assert old in program
        program = program.replace(old, re.sub(r"(?m)^\+", "", new))
    return program
