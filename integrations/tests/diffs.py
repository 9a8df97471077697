"""Applies the `diff` block with which a page shows a variant of its example."""

import re


def apply_diff(page: str, program: str) -> str:
    (diff,) = re.findall(r"```diff\n(.*?)```", page, re.DOTALL)
    for old, new in re.findall(r"^-(.*\n)((?:\+.*\n)+)", diff, re.MULTILINE):
        assert old in program
        program = program.replace(old, re.sub(r"(?m)^\+", "", new))
    return program
