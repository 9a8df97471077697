"""Follows the READMEs' quickstarts word for word, in a fresh clone and an empty home."""

import os
import re
import shlex
import subprocess
import sys
import textwrap
import tomllib
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_conformance.adapters.languages import ROOT_DIR, load_languages
from ticketing_server.testing import ServerProcess

from tools.site.markdown import section
from tools.testing.code_blocks import code_blocks
from tools.trials.quickstart import (
    BadPage,
    CommandFailed,
    fresh_clone,
    matches,
    new_user,
    read_quickstart,
    run,
    user_environment,
)

LANGUAGES = load_languages()
PROJECTS = tomllib.loads(Path(__file__).with_name("readme_projects.toml").read_text("utf-8"))
NOBODY = "127.0.0.1:1"
A_SENTENCE = rf"(?m)^[^{{}}]*{NOBODY}[^{{}}]*$"
"""Matches a readable error message that mentions the unreachable server's address.

Lines with braces are excluded, because they indicate a raw data structure dump.
"""
PAGE = """
# Some client

```sh
echo one > made
```

Save this program as `src/main.txt`:

```ini
two 2
```

Run it:

```sh
cat made src/main.txt
```

```text
one
two 7
```
"""


def test_a_page_becomes_commands_and_files(folder: Path) -> None:
    (folder / "src").mkdir()
    quickstart = read_quickstart(PAGE)
    printed = run(quickstart.terminals, folder, user_environment())
    assert printed == "one\ntwo 2\n"
    assert matches(quickstart.expected, printed)
    assert matches(quickstart.expected, "one\ntwo 3\n")
    assert matches(quickstart.expected, f"\x1b[0m{printed}\x1b[0m")
    assert not matches(quickstart.expected, "two 2\n")
    assert matches("a 1\nb 2\n", "a 3\nb 4\n")
    assert run([quickstart.program], folder, user_environment()) == printed


def test_a_new_user_has_the_working_tree_and_an_empty_home(clone: Path, home: Path) -> None:
    printed = run(["ls -A ~; git status --short; cat README.md"], clone, new_user(home))
    assert printed == (ROOT_DIR / "README.md").read_text("utf-8")


def test_a_command_that_fails_fails_the_quickstart(folder: Path) -> None:
    page = PAGE.replace("echo one", "false; echo one")
    with pytest.raises(CommandFailed, match="exit code 1"):
        run(read_quickstart(page).terminals, folder, user_environment())


@pytest.mark.parametrize(
    "page", ["# Nothing\n", PAGE.replace("```sh", "```"), PAGE.rpartition("```text")[0]]
)
def test_a_page_without_a_quickstart_is_refused(page: str) -> None:
    with pytest.raises(BadPage):
        read_quickstart(page)


def semaphore_program(page: str) -> str:
    """Return the program of "First lock" with the changes that "Semaphores" shows.

    The section's block replaces as many lines as it has, so that its line with the key "printers"
    lands on the line with "orders/42". Any import in the section's text goes on top.
    """
    semaphores = section(page, "Semaphores")
    program = code_blocks(section(page, "First lock"))[0].splitlines(keepends=True)
    (block,) = code_blocks(semaphores)
    changed = block.splitlines()
    start = line_with('"orders/42"', program) - line_with('"printers"', changed)
    indentation = program[start].removesuffix(program[start].lstrip())
    program[start : start + len(changed)] = [textwrap.indent(block, indentation)]
    imports = [f"{line}\n" for line in re.findall(r"`(import .*?)`", semaphores)]
    return "".join(imports + program)


def line_with(text: str, lines: list[str]) -> int:
    """Return the index of the only line that contains `text`."""
    found = [index for index, line in enumerate(lines) if text in line]
    if len(found) != 1:
        raise BadPage(f"exactly one line must contain {text} (found {len(found)})")
    return found[0]


def page_with(program: str, change: str) -> str:
    return f"\n## First lock\n```c\n{program}```\n## Semaphores\n```c\n{change}```\n"


def test_a_semaphore_replaces_the_lines_around_the_acquire() -> None:
    page = page_with('a\n  b\n    "orders/42"\n  c\nd\n', 'B\n  "printers"\nC\n')
    assert semaphore_program(page) == 'a\n  B\n    "printers"\n  C\nd\n'


@pytest.mark.parametrize("count", [0, 2])
def test_a_semaphore_needs_exactly_one_acquire(count: int) -> None:
    with pytest.raises(BadPage, match=f"found {count}"):
        semaphore_program(page_with('"orders/42"\n' * count, '"printers"\n'))


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """An empty project folder."""
    project = tmp_path / "project"
    project.mkdir()
    return project


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    return fresh_clone(tmp_path, "my clone é")


@pytest.fixture
def home(tmp_path: Path) -> Path:
    return tmp_path / "home"


@pytest.mark.parametrize("name", LANGUAGES)
def test_the_quickstart_of_a_language(name: str, clone: Path, home: Path) -> None:
    language = LANGUAGES[name]
    assert language.quickstart, f"adapters.toml names no quickstart for {name}"
    if reason := language.missing_toolchain():
        pytest.skip(reason)
    page = (ROOT_DIR / language.quickstart).read_text("utf-8")
    quickstart = read_quickstart(page)
    # The Go client has no dependencies, so Go has no reason to ask for the module's path.
    environment = new_user(home, GOPROXY="off")
    with ServerProcess() as server, ticketing.sync.connect(server.url) as client:
        environment["TICKETING_URL"] = server.url
        printed = run(quickstart.terminals, clone, environment)
        assert matches(quickstart.expected, printed), printed
        (folder,) = clone.parent.glob("first-lock-*")
        (folder / PROJECTS[name]["file"]).write_text(semaphore_program(page))
        # The program gets the key only if it allows three holders.
        with client.acquire("printers", limit=3), client.acquire("printers", limit=3):
            printed = run([quickstart.program], folder, environment)
        assert matches("I hold printers with token 1", printed), printed
    # If no server is running, the example program must print a helpful error.
    environment["TICKETING_URL"] = f"ticketing://{NOBODY}"
    with pytest.raises(CommandFailed, match=A_SENTENCE):
        run([quickstart.program], folder, environment)
    # These share the project, because a new one would download and build everything again.
    check_a_secret_without_a_locale(name, quickstart.program, folder, environment)
    check_an_outage(name, page, folder, environment)
    check_the_build_of_a_team(name, page, clone, folder, environment)


def check_a_secret_without_a_locale(
    name: str, program: str, folder: Path, environment: dict[str, str]
) -> None:
    (file := folder.with_name("secret")).write_text("0123456789abcdefü", "utf-8")
    if name == "ruby":
        # Without a locale, RubyGems can't read the accent of the clone's path in Gemfile.lock.
        program = shlex.join(["ruby", f"-I{ROOT_DIR}/clients/ruby/lib", "main.rb"])
    script = f'unset LANG "${{!LC_@}}"; export TICKETING_SECRET=$(cat {file})\n{program}'
    with ServerProcess(secret_file=str(file)) as server:
        environment = environment | {"TICKETING_URL": server.url}
        if name == "java":
            with pytest.raises(CommandFailed, match="couldn't decode the secret"):
                run([script], folder, environment)
        else:
            assert "I hold" in run([script], folder, environment)


def check_an_outage(name: str, page: str, folder: Path, environment: dict[str, str]) -> None:
    """Run the page's code for a free key, for a held key, and without a server."""
    (snippet,) = code_blocks(section(page, "Errors"))
    file = folder / PROJECTS[name]["file"]
    before = file.read_text()
    file.write_text(PROJECTS[name]["program"].replace("SNIPPET", snippet))

    def outcomes(url: str) -> list[str]:
        printed = run([read_quickstart(page).program], folder, environment | {"TICKETING_URL": url})
        return re.findall(r"(?m)(?:^|\[0m)(acquired|skipped|timeout)$", printed) or [printed]

    with (
        ServerProcess() as server,
        ticketing.sync.connect(server.url) as client,
        client.acquire("held"),
    ):
        assert outcomes(server.url) == ["acquired", "skipped"]
    assert outcomes(f"ticketing://{NOBODY}") == ["timeout"]
    file.write_text(before)


def check_the_build_of_a_team(
    name: str, page: str, clone: Path, folder: Path, environment: dict[str, str]
) -> None:
    """Follow the page with a folder in place of the team's servers, and run without the clone."""
    mirrors = clone.with_name("mirrors")
    subprocess.run(["git", "clone", "-q", "--bare", clone, mirrors / "ticketing.git"], check=True)
    steps = section(page, "In a team's build")
    host = "localhost" if name == "python" else ""  # Older pips refuse a URL without a host.
    steps = re.sub(r"https://\w+\.example\.com", f"file://{host}{mirrors}", steps)
    script = [
        f"clone='{clone}' mirrors={mirrors.as_uri()}/",
        PROJECTS[name]["uninstall"],
        *read_quickstart(f"{steps}\n```text\n```\n").terminals,
        f"mv '{clone}' '{clone}-gone'",
        PROJECTS[name]["colleague"],
        read_quickstart(page).program,
    ]
    with ServerProcess() as server:
        printed = run(["\n".join(script)], folder, environment | {"TICKETING_URL": server.url})
    assert matches("I hold printers with token 1", printed), printed


def test_the_main_page_serves_and_tests(clone: Path, home: Path) -> None:
    page = (ROOT_DIR / "README.md").read_text("utf-8")
    serve, _program, tests = code_blocks(section(page, "Try it"), "sh")
    quickstart = read_quickstart(page)
    (program,) = re.findall(r"`(\.nox/\S+)`", (ROOT_DIR / "docs/shell.md").read_text("utf-8"))
    command = f"{program} run orders/42 -- echo 'I hold it'\n"
    log = clone.with_suffix(".log")
    as_printed = f"""
        until grep -q 'try it' '{log}'; do sleep 0.1; done
        eval "$(sed -n 's/^ *try it *//p' '{log}')"
    """
    environment = new_user(home)
    printed = run([serve, as_printed + command + quickstart.terminals[-1]], clone, environment)
    assert matches(f"I hold first-lock\nI hold it\n{quickstart.expected}", printed), printed
    # One part shows that the tests install what they need. Every level runs the other parts, and
    # without cargo the lock table isn't built a second time.
    folders = environment["PATH"].split(os.pathsep)
    environment["PATH"] = os.pathsep.join(name for name in folders if ".cargo" not in name)
    tested = run([f"{tests.strip()} -- --only tests/spec"], clone, environment)
    assert re.search(r"[1-9]\d* passed, 0 failed", tested), tested
    for output in (log.read_text(), tested):
        assert not re.search(r"(?i)\buv\b|not found|warning:|\[notice\]", output), output


def test_the_python_server_starts_with_uv(clone: Path, home: Path) -> None:
    uv = home.with_name("uv")
    pip = [sys.executable, "-m", "pip", "install", "--quiet", f"--target={uv}", "uv>=0.5,<1"]
    subprocess.run(pip, check=True)
    environment = new_user(home, UV_PYTHON_DOWNLOADS="never")
    environment["PATH"] = f"{uv / 'bin'}{os.pathsep}{environment['PATH']}"
    steps = section((ROOT_DIR / "docs/python-server.md").read_text("utf-8"), "Install")
    (install,) = re.findall(r"`(uv tool install .*?)`", steps)
    lock = f"{install}\n~/.local/bin/ticketing run orders/42 -- echo held"
    assert run([code_blocks(steps, "sh")[-1], lock], clone, environment).endswith("held\n")
