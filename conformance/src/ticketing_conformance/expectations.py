"""Reads `expectations/<client>.txt`, which lists known failures and skipped cases.

Each line has the form `fail PATTERN: reason` or `skip PATTERN: reason`. Patterns can contain `*`
and `?`, and are matched against test ids of the form `suite/case[parameters]:api`. The pattern
`feature:NAME` skips all cases that need that feature. The reason must not be empty. A line that
doesn't match any case is an error.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

VERDICTS = ("fail", "skip")
_LINE = re.compile(r"(\S+)\s+(.+?):\s+(\S.*)")


class BadExpectation(ValueError):
    """Raised for an invalid line. The message starts with the file name and line number."""


@dataclass(frozen=True)
class Entry:
    """One line of an expectations file."""

    where: str
    verdict: str
    pattern: str
    reason: str

    def matches(self, test_id: str, missing: Iterable[str] = ()) -> bool:
        """Return whether the line applies to a test.

        `missing` contains the features that the test needs but the client lacks.
        """
        if self.pattern.startswith("feature:"):
            return self.pattern.removeprefix("feature:") in missing
        return _wildcard(self.pattern, test_id)


def _wildcard(pattern: str, text: str) -> bool:
    # fnmatch can't be used, because it treats the brackets in ids as character classes.
    parts = (".*" if part == "*" else "." if part == "?" else re.escape(part) for part in pattern)
    return re.fullmatch("".join(parts), text) is not None


def parse_expectations(text: str, name: str) -> list[Entry]:
    """Parse the contents of an expectations file, and return its entries.

    Raises BadExpectation if a line is invalid.
    """
    entries: list[Entry] = []
    for number, line in enumerate(text.splitlines(), 1):
        stripped = line.strip()
        if not stripped or stripped.startswith("#"):
            continue
        match = _LINE.fullmatch(stripped)
        if match is None or match[1] not in VERDICTS:
            raise BadExpectation(
                f"{name}:{number}: a line must be `fail PATTERN: reason` or `skip PATTERN:"
                f" reason` (got {stripped!r})"
            )
        if match[2].startswith("feature:") and match[1] != "skip":
            raise BadExpectation(
                f"{name}:{number}: feature:… is allowed only with skip, not with fail"
            )
        entries.append(Entry(f"{name}:{number}", match[1], match[2], match[3]))
    return entries


def load_expectations(folder: Path, client: str) -> list[Entry]:
    """Return a client's expectations, or an empty list if it has no expectations file."""
    path = folder / f"{client}.txt"
    if not path.exists():
        return []
    return parse_expectations(path.read_text(encoding="utf-8"), f"{folder.name}/{path.name}")


@dataclass(frozen=True)
class Judged:
    """A test result, adjusted for expected failures and skips."""

    outcome: str
    """The final outcome: `passed`, `failed` or `skipped`."""
    reason: str = ""
    entry: Entry | None = None


def judge(
    outcome: str,
    reason: str,
    test_id: str,
    entries: Sequence[Entry],
    missing: Iterable[str] = (),
) -> Judged:
    """Compare the raw result of a test with the expectations.

    An expected failure counts as a pass. A test counts as failed if it fails unexpectedly, is
    skipped unexpectedly, or passes when it was expected to fail or be skipped. The outcome `broken`
    means that a program crashed or hung. Such a test is inconclusive, so it always counts as
    failed, even if it was expected to fail.
    """
    missing = list(missing)
    matching = [entry for entry in entries if entry.matches(test_id, missing)]
    by_verdict = {entry.verdict: entry for entry in reversed(matching)}
    failing, skipping = by_verdict.get("fail"), by_verdict.get("skip")
    if outcome == "broken":
        return Judged("failed", reason)
    if outcome == "failed":
        if failing is not None:
            return Judged("passed", f"fails as expected: {failing.reason}", failing)
        return Judged("failed", reason)
    if outcome == "skipped":
        unnamed = [
            feature
            for feature in missing
            if not any(
                entry.verdict == "skip" and entry.matches(test_id, [feature]) for entry in entries
            )
        ]
        if skipping is not None and not unnamed:
            return Judged("skipped", skipping.reason, skipping)
        return Judged("failed", f"skipped without an entry in the expectations: {reason}")
    if failing is not None:
        return Judged("failed", f"passes, but {failing.where} expects a failure: remove the line")
    if skipping is not None:
        return Judged("failed", f"passes, but {skipping.where} expects a skip: remove the line")
    return Judged("passed")


def stale(entries: Sequence[Entry], catalogue: Iterable[tuple[str, Iterable[str]]]) -> list[str]:
    """Return an error for each entry that doesn't match any test.

    `catalogue` pairs each test id with the features that the test's client lacks.
    """
    tests = [(test_id, list(missing)) for test_id, missing in catalogue]
    return [
        f"{entry.where}: stale: no case matches {entry.pattern}"
        for entry in entries
        if not any(entry.matches(test_id, missing) for test_id, missing in tests)
    ]
