"""Injects bugs into modules by patching their source code at import time.

The harness and the simulator use this to check that their tests detect bugs. Files on disk are not
modified. The code to be replaced must occur exactly once in its module. This module must not import
any module that might be patched.
"""

import importlib.util
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, SourceFileLoader
from pathlib import Path
from types import CodeType, ModuleType

STALE_EXIT = 3
"""The exit status when a patch can't be applied because its target code is missing or occurs more
than once."""


class Stale(Exception):
    """Raised if a patch no longer applies.

    Either the module is missing, or the code to be replaced doesn't occur in it exactly once.
    """


@dataclass(frozen=True)
class Patch:
    """A source code substitution that injects a bug into a module."""

    module: str
    find: str
    replace: str

    def apply(self, source: str) -> str:
        """Return the patched source, or raise Stale if `find` doesn't occur exactly once."""
        times = source.count(self.find)
        if times != 1:
            raise Stale(
                f"{self.module} must contain this text exactly once (found {times} times):"
                f" {self.find!r}"
            )
        return source.replace(self.find, self.replace)


def module_file(module: str) -> Path:
    """Return a module's path without importing it, or raise Stale if it doesn't exist."""
    top, *rest = module.split(".")
    spec = importlib.util.find_spec(top)
    if spec is None or spec.origin is None:
        raise Stale(f"there is no package {top}")
    base = Path(spec.origin).parent.joinpath(*rest)
    for path in (base.with_suffix(".py"), base / "__init__.py"):
        if path.is_file():
            return path
    raise Stale(f"there is no module {module}")


def check(patches: Sequence[Patch]) -> None:
    """Raise Stale if a patch can't be applied to its module."""
    for module in {patch.module for patch in patches}:
        _patched(patches, module, module_file(module))


def plant(patches: Sequence[Patch]) -> None:
    """Apply each patch when its module is imported. Call `check` first.

    Raises RuntimeError if one of the modules has already been imported.
    """
    for patch in patches:
        if patch.module in sys.modules:
            raise RuntimeError(f"{patch.module} was imported before its bug could be seeded")
    sys.meta_path.insert(0, _Finder(patches))


def _patched(patches: Sequence[Patch], module: str, path: Path) -> str:
    source = path.read_text(encoding="utf-8")
    for patch in patches:
        if patch.module == module:
            source = patch.apply(source)
    return source


class _Loader(SourceFileLoader):
    def __init__(self, patches: Sequence[Patch], module: str, path: str) -> None:
        super().__init__(module, path)
        self._patches = patches

    def get_code(self, fullname: str) -> CodeType:
        """Compile the patched source code, without reading or writing cached bytecode."""
        path = self.get_filename(fullname)
        source = _patched(self._patches, fullname, Path(path))
        return compile(source, path, "exec", dont_inherit=True)


class _Finder(MetaPathFinder):
    def __init__(self, patches: Sequence[Patch]) -> None:
        self._patches = patches
        self._files = {patch.module: str(module_file(patch.module)) for patch in patches}

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        found = self._files.get(fullname)
        if found is None:
            return None
        return importlib.util.spec_from_loader(fullname, _Loader(self._patches, fullname, found))
