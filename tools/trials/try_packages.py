"""Smoke-tests the installed packages against a real server.

The script runs the README's example and `ticketing run`. `nox -s packages` runs it in an
environment that contains only the built wheels.
"""

import re
import subprocess
import sys
import tempfile
from importlib.metadata import files
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SHARED = ROOT / "clients/python/share"
EXAMPLE = re.compile(r"<!-- example: (\S+) -->\n```python\n(.*?)```", re.DOTALL)


def example_of(page: Path) -> str:
    """Return the example program from a documentation page.

    Exit with an error if the example differs from the source file that the page refers to.
    """
    found = EXAMPLE.search(page.read_text())
    if found is None:
        sys.exit(f"{page.name} has no example")
    name, text = found.groups()
    if (ROOT / name).read_text() != text:
        sys.exit(f"the example printed in {page.name} is not what {name} says")
    return text


def main() -> int:
    """Run the example, and return 0 if it prints a ticket."""
    import ticketing
    from ticketing_server.driver.environment import clean_environment
    from ticketing_server.testing import ServerProcess

    for package in (ticketing,):
        where = Path(package.__file__ or "").resolve()
        if ROOT / "clients" in where.parents:
            sys.exit(f"{package.__name__} comes from the tree, not from its package: {where}")
    for name in ("ticketing-client", "ticketing-server"):
        if not any(file.name == "LICENSE" for file in files(name) or ()):
            sys.exit(f"the package {name} holds no LICENSE")
    for file in (path.relative_to(SHARED) for path in SHARED.rglob("*") if path.is_file()):
        if not (Path(sys.prefix) / "share" / file).is_file():
            sys.exit(f"the package ticketing-client does not install share/{file}")
    with tempfile.TemporaryDirectory() as folder, ServerProcess() as server:
        program = Path(folder) / "example.py"
        program.write_text(example_of(ROOT / "README.md"))
        environment = clean_environment() | {"TICKETING_URL": server.url}
        ran = subprocess.run(
            [sys.executable, str(program)],
            env=environment,
            capture_output=True,
            text=True,
            timeout=30,
        )
        in_shell = subprocess.run(
            [Path(sys.executable).with_name("ticketing"), "run", "k", "--", "sh", "-c", "exit 42"],
            env=environment,
            timeout=30,
        )
    print(ran.stdout, ran.stderr, sep="", end="")
    if in_shell.returncode != 42:
        sys.exit(f"ticketing run ended with {in_shell.returncode}, its command with 42")
    return 0 if re.fullmatch(r"I hold orders/42 with token [1-9]\d*\n", ran.stdout) else 1


if __name__ == "__main__":
    sys.exit(main())
