"""Checks that no module imports one of the repository's test modules or a conftest.

ruff bans only exact names, and import-linter sees only packages, which most test folders are not.
"""

import ast
from collections.abc import Iterator, Sequence
from pathlib import Path

from tools.builds.environments import ROOT
from tools.site.markdown import repository_files


def _names_in(statement: ast.Import | ast.ImportFrom) -> set[str]:
    paths = [alias.name for alias in statement.names]
    if isinstance(statement, ast.ImportFrom) and statement.module:
        paths.append(statement.module)
    return {name for path in paths for name in path.split(".")}


def problems(root: Path, files: Sequence[str]) -> Iterator[str]:
    """Yield a message for each import of a conftest, or of a test module among `files`."""
    modules = {Path(file).stem for file in files}
    banned = {"conftest", *(name for name in modules if name.startswith("test_"))}
    for file in files:
        for node in ast.walk(ast.parse((root / file).read_bytes(), file)):
            if isinstance(node, ast.Import | ast.ImportFrom):
                for name in sorted(_names_in(node) & banned):
                    yield f"{file}:{node.lineno} imports {name}; give the shared code its own file"


if __name__ == "__main__":
    raise SystemExit("\n".join(problems(ROOT, repository_files("*.py"))) or 0)
