"""Divides the test vectors into groups, so that each test can cover one group."""

from ticketing_spec.vectors import Vector


def groups(of: list[Vector]) -> dict[str, list[Vector]]:
    """Group valid vectors by frame name, and malformed vectors by frame name and error."""
    found: dict[str, list[Vector]] = {}
    for vector in of:
        name = f"{vector.what}-{vector.error}" if vector.error else vector.what
        found.setdefault(name, []).append(vector)
    return found
