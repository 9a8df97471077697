"""Tests that every part of the runbooks has a test, and that omissions are noticed."""

from __future__ import annotations

import importlib
import re
from pathlib import Path
from typing import Any

from hosts import REFERENCE
from runbooks import NEED_SYSTEMD, PAGES, Reader, sections

from tools.builds.environments import ROOT

PAGE = """# Title

```sh
# A comment is no heading.
## Nor is this.
```

## It's a step

Read `applied` in `ticketing-admin status`, pass `--yes` or `--no-such-flag N`, and see `CAPITALS`.
"""


def following_tests() -> list[Any]:
    """Return the tests that follow sections."""
    paths = Path(__file__).parent.glob("test_runbooks_*.py")
    members = [it for path in paths for it in vars(importlib.import_module(path.stem)).values()]
    return [it for it in members if hasattr(it, "sections")]


def test_the_python_server_meets_every_page() -> None:
    met = {
        section.partition("#")[0]
        for test in following_tests()
        for mark in getattr(test, "pytestmark", ())
        if mark.args[:1] == ("site",) and any(it.program == REFERENCE for it in mark.args[1])
        for section in test.sections
    }
    assert met == {page.name for page in PAGES}


def test_every_section_has_a_test() -> None:
    followed = {section for test in following_tests() for section in test.sections}
    assert set(sections()) == followed | NEED_SYSTEMD
    on_machines = "".join(path.read_text() for path in ROOT.glob("deploy/machines/test_*.py"))
    assert [name for name in NEED_SYSTEMD if f'{name}"' not in on_machines] == []


def test_no_command_assumes_a_data_directory_or_accepts_an_empty_one() -> None:
    reader = Reader(sorted(ROOT.glob("docs/operate/*.md")))
    commands = "".join(block for name in reader.sections for block in reader.blocks(name))
    assert not re.findall(r".*(?:/var/lib\b|\$\{?DATA_DIR(?!:\?)).*", commands)


def test_the_pages_and_the_chart_give_one_rule_for_the_disk() -> None:
    """`server/tests/programs/shortages/test_disk_space.py` tries this rule on both servers."""
    pages = [f"docs/{name}.md" for name in ("server", "checklist", "deploy", "kubernetes")]
    rule = r"twice as much disk space.*--max-memory.*, and at least 1 GiB"
    for name in (*pages, "deploy/helm/values.yaml"):
        assert re.search(rule, (ROOT / name).read_text()), name


def test_a_block_that_is_not_run_and_a_field_that_is_not_shown_are_noticed(tmp_path: Path) -> None:
    (tmp_path / "new.md").write_text(PAGE)
    reader = Reader([tmp_path / "new.md"])
    assert list(reader.sections) == ["new.md", "new.md#its-a-step"]
    (block,) = reader.omissions("new.md")
    reader.use(block)
    assert not list(reader.omissions("new.md"))
    reader.saw("ticketing-admin status\nunapplied 7")
    assert list(reader.omissions("new.md#its-a-step")) == [
        "applied",
        "--no-such-flag N",
        "CAPITALS",
    ]
