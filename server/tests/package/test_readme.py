"""Checks the documented settings and dependencies against the code."""

import re
import tomllib
from pathlib import Path

import pytest

from tools.generate import server_files as generated
from tools.testing.code_blocks import code_blocks

README = Path(__file__).resolve().parents[2] / "README.md"


def test_the_settings_table_is_that_of_the_code() -> None:
    assert generated.SETTINGS_PAGE.read_text() == generated.settings_page(), generated.ADVICE


def test_the_dependencies_are_those_of_the_package() -> None:
    project = tomllib.loads(README.with_name("pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    listed = [*project["dependencies"], *extras["fast"], *extras["admin"]]
    lowest = {tuple(re.split(r">=|,", entry)[:2]) for entry in listed}
    table = README.read_text().split("## Dependencies")[1].split("\n\n")[1]
    assert set(re.findall(r"^\| ([a-z][\w-]*) \| ([\d.]+) ", table, re.MULTILINE)) == lowest


def test_the_example_for_tests_runs(capsys: pytest.CaptureFixture[str]) -> None:
    code = code_blocks(README.read_text(), "python")[0]
    exec(compile(code, "README.md", "exec"), {})
    assert capsys.readouterr().out.startswith("ticketing://127.0.0.1:")
