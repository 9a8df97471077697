"""Reads the `tasks.toml` files, in which each package lists its own commands."""

from __future__ import annotations

import sys
import tomllib
from collections.abc import Iterator, Sequence
from functools import cache
from pathlib import Path

from ticketing_conformance.adapters.languages import expand, load_languages

from tools.builds.environments import ROOT
from tools.builds.released import BUILT, COMMITS, folder_of, recorded_as
from tools.checks.runner import REPORTS, Part

TASKS = ("tests", "slow", "fuzz", "lint", "packages", "api")


def task_parts(
    task: str, root: Path = ROOT, commits: Sequence[str] = COMMITS, suffix: str = ""
) -> Iterator[Part]:
    """Yield a part for each package that has commands for this task. `suffix` ends its name."""
    for path in sorted([*root.glob("*/tasks.toml"), *root.glob("clients/*/tasks.toml")]):
        tasks = tomllib.loads(path.read_text(encoding="utf-8"))
        language = tasks.pop("language", "")
        reports = tasks.pop("reports", "")
        if unknown := sorted(set(tasks) - set(TASKS)):
            raise SystemExit(f"{path}: a task must be one of {', '.join(TASKS)} (got {unknown})")
        if task not in tasks:
            continue
        commands = [
            expand(each) for command in tasks[task] for each in _per_release(command, commits)
        ]
        if task == "api":
            commands.insert(0, [sys.executable, "-m", "tools.builds.released"])
        variables = load_languages()[language].environment if language else {}
        has_tests = task in ("tests", "slow")
        yield Part(
            f"{task}/{language or path.parent.name}{suffix}",
            commands,
            {**variables, "TEST_REPORTS": REPORTS} if has_tests else variables,
            builds=frozenset([language] if language else []),
            has_tests=has_tests,
            other_reports=reports if has_tests else "",
            missing=missing_toolchain(language) if language else "",
        )


def _per_release(command: list[str], commits: Sequence[str]) -> list[tuple[str, ...]]:
    """Return the command once for each built release if it names `{released}`, or else once."""

    def filled(word: str, commit: str) -> str:
        word = word.replace("{released}", str(folder_of(commit)))
        return word.replace("{recorded}", recorded_as(commit))

    if command[-1] == "{all_releases}":
        pairs = (filled(word, it) for it in commits for word in ("{released}", "{recorded}"))
        return [(*command[:-1], *pairs)]
    built = (it for it in commits if it in BUILT)
    return list(dict.fromkeys(tuple(filled(word, it) for word in command) for it in built))


@cache
def missing_toolchain(language: str) -> str:
    """Return what to install for a client, or "" if its toolchain works."""
    return load_languages()[language].missing_toolchain()
