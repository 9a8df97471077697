"""Splits a long run into shares, which can run at different times or on different machines."""

import argparse
from collections.abc import Iterable

type Share = tuple[int, int]
"""Share K of N, counted from 1."""
WHOLE: Share = (1, 1)


def share_of(text: str) -> Share:
    """Parse the value of a --share option. For example, `1/10` becomes (1, 10)."""
    number, slash, shares = text.partition("/")
    if not (
        slash and number.isdecimal() and shares.isdecimal() and 1 <= int(number) <= int(shares)
    ):
        raise argparse.ArgumentTypeError(
            f"must be K/N with K from 1 to N, such as 1/10 (got {text})"
        )
    return int(number), int(shares)


def names_in(share: Share, names: Iterable[str]) -> set[str]:
    """Return the names that belong to a share. The shares differ in size by one at most."""
    number, shares = share
    return set(sorted(set(names))[number - 1 :: shares])
