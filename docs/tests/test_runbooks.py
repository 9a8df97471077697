"""Tests that every part of the runbooks has a test, and that omissions are noticed."""

from __future__ import annotations

import importlib
import re
from pathlib import Path

from runbooks import FOLLOWED, NEED_SYSTEMD, NOT_WITH_DAEMON, Reader, sections

from tools.builds.environments import ROOT

PAGE = """# Title

```sh
# A comment is no heading.
## Nor is this.
```

## It's a step

Read `applied` in `ticketing-admin status`, pass `--yes` or `--no-such-flag N`, and see `CAPITALS`.
"""


def import_tests() -> set[str]:
    """Import the tests of the runbooks, and return the names in their modules."""
    paths = Path(__file__).parent.glob("test_runbooks_*.py")
    return {name for path in paths for name in dir(importlib.import_module(path.stem))}


def test_every_section_has_a_test() -> None:
    import_tests()
    assert set(sections()) == FOLLOWED | NEED_SYSTEMD
    on_machines = "".join(path.read_text() for path in ROOT.glob("deploy/machines/test_*.py"))
    assert [name for name in NEED_SYSTEMD if f'{name}"' not in on_machines] == []


def test_no_command_assumes_a_data_directory_or_accepts_an_empty_one() -> None:
    reader = Reader(sorted(ROOT.glob("docs/operate/*.md")))
    commands = "".join(block for name in reader.sections for block in reader.blocks(name))
    assert not re.findall(r".*(?:/var/lib\b|\$\{?DATA_DIR(?!:\?)).*", commands)


def test_the_tests_that_leave_out_ticketingd_exist() -> None:
    assert set(NOT_WITH_DAEMON) <= import_tests()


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
