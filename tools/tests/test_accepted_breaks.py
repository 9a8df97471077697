"""Tests that only a listed break with an upgrade step passes the comparison of an API."""

import sys

import pytest

from tools.checks.tasks import task_parts
from tools.release.accepted_breaks import compare, objections


@pytest.fixture
def judge(tmp_path):
    accepted, changelog = tmp_path / "accepted.toml", tmp_path / "CHANGELOG.md"
    accepted.write_text('[[go]]\nstep = "Go."\nbreaks = ["Dial: removed"]\n')

    def judge(package, found, newest="- **Go.** Call Open.", older=""):
        changelog.write_text(f"# Changelog\n\n## 1.1.0\n\n{newest}\n\n## 1.0.0\n\n{older}\n")
        return objections(package, found, accepted, changelog)

    return judge


def test_a_listed_break_with_its_step_passes(judge):
    assert judge("go", ["Dial: removed"]) == []


def test_a_break_that_is_not_listed_fails(judge):
    refused = judge("go", ["Dial: removed", "DialTLS: removed"])
    assert refused == ["not accepted in accepted.toml: DialTLS: removed"]


def test_another_package_gains_nothing_from_an_entry(judge):
    assert judge("rust", ["Dial: removed"]) == ["not accepted in accepted.toml: Dial: removed"]


def test_an_entry_without_its_break_fails(judge):
    assert judge("go", []) == ["accepted, but not found: Dial: removed"]


def test_a_step_of_another_release_does_not_count(judge):
    (refused,) = judge("go", ["Dial: removed"], newest="", older="- **Go.** Call Open.")
    assert refused.endswith("lacks the step: Go.")


@pytest.mark.parametrize(
    ("output", "code", "expected"),
    [
        ("", 0, 0),
        ("break: gone", 3, 1),
        ("break: gone", 0, 1),
        ("", 3, 3),
        ("", 2, 2),
        ("", 77, 77),
    ],
)
def test_a_comparison_that_fails_never_passes(output, code, expected):
    command = [sys.executable, "-c", f"print({output!r}); raise SystemExit({code})"]
    assert compare("no-such-package", command) == expected


def test_every_comparison_is_judged():
    parts = list(task_parts("api"))
    assert len(parts) == 9
    for part in parts:
        judged = ["tools.release.accepted_breaks", part.name.removeprefix("api/")]
        assert sum(list(command[2:4]) == judged for command in part.commands) == 1
