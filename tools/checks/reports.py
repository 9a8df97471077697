"""Counts tests in the reports of the test runners that the project uses."""

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from xml.etree import ElementTree

OUTCOMES = ("passed", "failed", "skipped")
_GO_ACTIONS = {"pass": "passed", "fail": "failed", "skip": "skipped"}
# Stable Rust has no other report than this line, which ends the run of each test program.
_CARGO_RESULT = re.compile(r"(?m)^test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored;")
_FAILURE = re.compile(
    r"""
    ^FAILED\b                   # pytest, minitest and the C# runner
    | ^---\ FAIL:               # Go
    | ^test\ .*\ FAILED$        # Rust
    | ^✖                        # Node
    | \*\*\*(Failed|Exception|Timeout)  # CTest
    | <<<\ (FAILURE|ERROR)!     # Maven
    """,
    re.VERBOSE,
)


def stream_suffix(command: Sequence[str]) -> str:
    """Return the suffix for a command's standard output if that is its report, or else ""."""
    program = Path(command[0]).stem
    if (program, *command[1:2]) == ("go", "test") and "-json" in command:
        return ".go"
    return ".cargo" if (program, *command[1:2]) == ("cargo", "test") else ""


def readable(stream: Path) -> str:
    """Return what a command with this report would have printed for a person."""
    if stream.suffix == ".go":
        return "".join(event.get("Output", "") for event in _go_events(stream))
    return stream.read_text(encoding="utf-8", errors="replace")


def count(reports: Iterable[Path]) -> Counter[str]:
    """Return how many tests passed, failed and were skipped.

    Raises ValueError if a report is damaged.
    """
    found: Counter[str] = Counter()
    for report in reports:
        if report.suffix == ".go":
            tests = (event["Action"] for event in _go_events(report) if "Test" in event)
            found.update(_GO_ACTIONS[action] for action in tests if action in _GO_ACTIONS)
        elif report.suffix == ".cargo":
            for numbers in _CARGO_RESULT.findall(readable(report)):
                found.update(dict(zip(OUTCOMES, map(int, numbers), strict=True)))
        else:
            found.update(_junit_outcomes(report))
    return found


def failure_lines(output: str) -> list[str]:
    """Return the lines that name failed tests. A runner that was killed has written no report."""
    return list(dict.fromkeys(filter(_FAILURE.search, map(str.strip, output.splitlines()))))


def summary(counts: Counter[str]) -> str:
    """Return `N passed, N failed, N skipped`."""
    return ", ".join(f"{counts[outcome]} {outcome}" for outcome in OUTCOMES)


def _go_events(report: Path) -> Iterator[dict[str, str]]:
    for line in report.read_text(encoding="utf-8", errors="replace").split("\n")[:-1]:
        yield json.loads(line)


def _junit_outcomes(report: Path) -> Iterator[str]:
    try:
        cases = ElementTree.parse(report).iter("testcase")
    except ElementTree.ParseError as error:
        raise ValueError(f"{report} is no JUnit XML: {error}") from None
    for case in cases:
        tags = {child.tag for child in case}
        if tags & {"failure", "error"}:
            yield "failed"
        else:
            yield "skipped" if "skipped" in tags else "passed"
