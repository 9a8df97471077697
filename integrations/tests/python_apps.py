"""Builds small Python applications around the code on the pages in docs/frameworks."""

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
from pair import PATIENCE_S
from ticketing_conformance.polling import eventually

from tools.builds.environments import ROOT
from tools.testing.code_blocks import code_blocks

PATH = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
# A browser sends Django's token against cross-site requests in both headers.
PAY = (
    b"POST /orders/42 HTTP/1.0\r\nHost: localhost\r\n"
    b"Cookie: csrftoken=%b\r\nX-CSRFToken: %b\r\n\r\n" % (32 * b"a", 32 * b"a")
)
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


def page_text(page: str) -> str:
    return (ROOT / "docs/frameworks" / f"{page}.md").read_text("utf-8")


def blocks(page: str, language: str = "python") -> list[str]:
    """Return the blocks of code on a page in docs/frameworks."""
    return code_blocks(page_text(page), language)


def edited(code: str, *changes: tuple[str, str]) -> str:
    """Apply each pair of a pattern and its replacement. A pattern must match exactly once."""
    for pattern, replacement in changes:
        code, count = re.subn(pattern, replacement, code)
        assert count == 1, f"{pattern} matches {count} times in\n{code}"
    return code


def snippet(page: str, language: str = "python", index: int = 0) -> str:
    """Return a block of a page's code, with a lease of two seconds."""
    code = blocks(page, language)[index]
    if "lazy=True" in code:
        return edited(code, ("lazy=True", "lazy=True, lease=2"))
    return edited(code, (r"(lease |lock_timeout=)\d+", r"\g<1>2"))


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


def write_django_site(folder: Path, views: str, shop: str, settings: str = "") -> None:
    """Create the Django page's project, with these modules and further settings."""
    create = ["sh", "-c", blocks("django", "sh")[0]]
    subprocess.run(create, cwd=folder, env={"PATH": PATH}, check=True, timeout=PATIENCE_S)
    write_modules(folder, shop=shop)
    (folder / "web/views.py").write_text(views)
    (folder / "web/urls.py").write_text(blocks("django")[1])
    with (folder / "web/settings.py").open("a") as file:
        file.write(settings)


def check_own_test(page: str, folder: Path, file: str, command: str = "pytest") -> None:
    """Assert that the test at the end of a page passes without a server, and runs the job once."""
    (folder / file).write_text(blocks(page)[-1])
    variables = {
        "PATH": PATH,
        "JOB_LOG": "job.log",
        "TICKETING_URL": f"ticketing+unix://{folder}/no",
    }
    subprocess.run(command.split(), cwd=folder, env=variables, check=True, timeout=PATIENCE_S)
    assert (folder / "job.log").read_text().count("start") == 1
