"""Checks programs with Pyright, which many editors run. It refuses some that mypy accepts."""

import json
import os
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
from waiting import LONG

from tools.builds.versions import lacks
from tools.testing.code_blocks import code_blocks

ROOT = Path(__file__).parents[1]

INTERFACES = """
from contextlib import AsyncExitStack, ExitStack
from typing import assert_type

import ticketing
from ticketing import sync, testing

async def with_asyncio(client: ticketing.Client | testing.FakeClient) -> None:
    plain: ticketing.ClientLike = client
    sharing: ticketing.SharingClientLike = client
    ticket: ticketing.TicketLike = await client.adopt("reference")
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(ticket)
        assert_type(await stack.enter_async_context(client.acquire("k")), ticketing.Ticket)

def blocking(client: sync.Client | testing.FakeSyncClient) -> None:
    plain: sync.ClientLike = client
    sharing: sync.SharingClientLike = client
    ticket: sync.TicketLike = client.acquire("k")

with ExitStack() as stack:
    client = stack.enter_context(sync.connect())
    assert_type(stack.enter_context(client.acquire("k")), sync.Ticket)
"""

AROUND_A_FRAGMENT = """
import ticketing
from reports import build_report

async def fragment() -> None:
    client = ticketing.sync.connect()
"""


def completed(code: str) -> str:
    """Return a whole program for a block of the README."""
    if code.startswith(("import ", "from ")):
        return code
    if code.endswith(":\n"):
        code += "    pass\n"
    return AROUND_A_FRAGMENT + textwrap.indent(code, "    ")


@pytest.mark.slow
def test_pyright_accepts_the_readme_the_examples_and_the_interfaces(tmp_path: Path) -> None:
    if reason := lacks("node"):
        pytest.skip(reason)
    blocks = code_blocks((ROOT / "README.md").read_text("utf-8"), "python")
    assert blocks
    for number, code in enumerate(blocks, 1):
        (tmp_path / f"readme_{number}.py").write_text(completed(code), "utf-8")
    shutil.copytree(ROOT / "examples", tmp_path / "examples")
    (tmp_path / "interfaces.py").write_text(INTERFACES)
    (tmp_path / "reports.py").write_text("def build_report(token: int) -> None: ...")

    done = subprocess.run(
        [sys.executable, "-m", "pyright", "--outputjson", "--pythonpath", sys.executable, "."],
        cwd=tmp_path,
        env={**os.environ, "PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"},  # don't look for a newer version
        stdout=subprocess.PIPE,
        timeout=4 * LONG,
        check=False,
    )
    found = json.loads(done.stdout)
    problems = [f"{it['file']}: {it['message']}" for it in found["generalDiagnostics"]]
    assert not problems, "\n".join(problems)
    assert found["summary"]["filesAnalyzed"] == len(list(tmp_path.rglob("*.py")))
