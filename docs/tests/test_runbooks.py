"""Tests that every part of the runbooks has a test, and that omissions are noticed."""

import importlib
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

from hosts import REFERENCE
from runbooks import INSTALL, NEED_SYSTEMD, PAGES, Reader, sections
from ticketing_server.settings.table import SETTINGS

from tools.builds.environments import ROOT

FLAG_OR_VARIABLE = re.compile(r"--[\w-]+|TICKETING_\w+")
PAGE = """# Title

```sh
# A comment is no heading.
## Nor is this.
```

## It's a step
"""


def following_tests() -> list[Any]:
    """Return the tests that follow sections."""
    paths = Path(__file__).parent.glob("test_runbooks_*.py")
    members = [it for path in paths for it in vars(importlib.import_module(path.stem)).values()]
    return [it for it in members if hasattr(it, "sections")]


def test_every_page_has_a_test_with_the_python_server() -> None:
    met = {
        section.partition("#")[0]
        for test in following_tests()
        for mark in getattr(test, "pytestmark", ())
        if mark.args[:1] == ("site",) and any(it.program == REFERENCE for it in mark.args[1])
        for section in test.sections
    }
    # The page on upgrades is about ticketingd alone.
    assert met == {page.name for page in PAGES} - {"upgrade.md"}


def test_every_section_has_a_test() -> None:
    followed = {section for test in following_tests() for section in test.sections}
    assert set(sections()) == followed | NEED_SYSTEMD | {INSTALL}
    on_machines = "".join(path.read_text() for path in ROOT.glob("deploy/machines/test_*.py"))
    assert [name for name in NEED_SYSTEMD if f'{name}"' not in on_machines] == []


def test_no_command_assumes_a_data_directory_or_accepts_an_empty_one() -> None:
    reader = Reader(sorted(ROOT.glob("docs/operate/*.md")))
    commands = "".join(block for name in reader.sections for block in reader.blocks(name))
    assert not re.findall(r".*(?:/var/lib\b|\$\{?DATA_DIR(?!:\?)).*", commands)


def test_every_flag_and_variable_in_a_sentence_exists() -> None:
    admin = Path(sys.executable).with_name("ticketing-admin")
    server = admin.with_name("ticketing-server")
    commands = [[admin, name] for name in ("tickets", "transfer", "restore", "recover")]
    commands += [[server], [server, "certificates"]]
    helps = [subprocess.check_output([*words, "--help"], text=True) for words in commands]
    known = set(FLAG_OR_VARIABLE.findall(" ".join(helps))) | {setting.env for setting in SETTINGS}
    known |= {"TICKETING_URL", "--now"}  # They belong to the clients and to systemctl.

    prose = re.sub(r"```.*?```", "", "".join(sections().values()), flags=re.DOTALL)
    named = set(FLAG_OR_VARIABLE.findall(" ".join(re.findall(r"`([^`]+)`", prose))))
    assert "--data-dir" in named
    assert named - known == set()


def test_a_block_that_is_not_run_is_noticed(tmp_path: Path) -> None:
    (tmp_path / "new.md").write_text(PAGE)
    reader = Reader([tmp_path / "new.md"])
    assert list(reader.sections) == ["new.md", "new.md#its-a-step"]
    (block,) = reader.omissions("new.md")
    reader.use(block)
    assert not reader.omissions("new.md")
