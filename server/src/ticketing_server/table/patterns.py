"""Matches keys against the patterns of `--long-held-keys`."""


class KeyPatterns:
    """The keys that match one of several patterns, in which `*` stands for any bytes."""

    def __init__(self, patterns: tuple[str, ...]) -> None:
        self.patterns = patterns
        self._split = [pattern.encode().split(b"*") for pattern in patterns]

    def __contains__(self, key: bytes) -> bool:
        return any(_matches(parts, key) for parts in self._split)


def _matches(parts: list[bytes], key: bytes) -> bool:
    """Match without backtracking, which a regular expression wouldn't do."""
    if len(parts) == 1:
        return key == parts[0]
    first, *middle, last = parts
    at = len(first)
    end = len(key) - len(last)
    if at > end or not key.startswith(first) or not key.endswith(last):
        return False
    for part in middle:
        # The first place of each part leaves the most room for the rest.
        at = key.find(part, at, end)
        if at < 0:
            return False
        at += len(part)
    return True
