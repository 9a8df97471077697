"""Builds small Python applications around the code on the pages in docs/frameworks."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually

from tools.builds.environments import ROOT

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


def blocks(page: str, language: str = "python") -> list[str]:
    """Return the blocks of code on a page in docs/frameworks."""
    text = (ROOT / "docs/frameworks" / f"{page}.md").read_text("utf-8")
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)


def snippet(page: str, language: str = "python", index: int = 0) -> str:
    """Return a block of a page's code, with a lease of two seconds."""
    code, count = re.subn(r"(lease[= ]|lock_timeout=)\d+", r"\g<1>2", blocks(page, language)[index])
    assert count == 1
    return code


@contextmanager
def celery_variables(folder: Path) -> Iterator[dict[str, str]]:
    """Run a Redis broker, and yield the variables for Celery's commands."""
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not installed")
    path = folder / "redis"
    words = ["redis-server", "--port", "0", "--unixsocket", str(path), "--save", ""]
    with subprocess.Popen(words, cwd=folder, stdout=subprocess.DEVNULL) as broker:
        try:
            eventually(path.exists)
            yield {"CELERY_BROKER_URL": f"redis+socket://{path}", "PATH": PATH}
        finally:
            broker.kill()


def write_modules(folder: Path, **modules: str) -> None:
    """Write these modules, and the module `reports` with the job."""
    for name, code in {"reports": _JOB, **modules}.items():
        (folder / f"{name}.py").write_text(textwrap.dedent(code), encoding="utf-8")
