"""Builds small Python applications around the code on the pages in docs/frameworks."""

from __future__ import annotations

import os
import re
import sys
import textwrap
from pathlib import Path

from tools.environments import ROOT

PATH = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
_JOB = """
    import os, time

    def record(word, token):
        with open(os.environ["JOB_LOG"], "a") as log:
            log.write(f"{word} {os.getpid()} {token}\\n")

    def build_report(token):
        record("start", token)
        try:
            time.sleep(0.1)
        finally:
            record("end", token)
"""


def snippet(page: str, language: str = "python") -> str:
    """Return a page's code, with a lease of two seconds."""
    text = (ROOT / "docs/frameworks" / f"{page}.md").read_text("utf-8")
    (code,) = re.findall(rf"^```{language}\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)
    code, count = re.subn(r"(lease[= ]|lock_timeout=)10", r"\g<1>2", code)
    assert count == 1
    return code


def write_modules(folder: Path, **modules: str) -> None:
    """Write these modules, and the module `reports` with the job."""
    for name, code in {"reports": _JOB, **modules}.items():
        (folder / f"{name}.py").write_text(textwrap.dedent(code), encoding="utf-8")
