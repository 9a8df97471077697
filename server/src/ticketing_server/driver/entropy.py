"""Random number generators for the server's components."""

import os
import random
from collections.abc import Iterator


def secret_numbers() -> Iterator[int]:
    """Yield unpredictable random numbers from 0 to 2^64 - 1, which are suitable as ids."""
    while True:
        yield int.from_bytes(os.urandom(8), "big")


def cheap_numbers() -> Iterator[int]:
    """Yield non-cryptographic random numbers from 0 to 2^64 - 1.

    They are cheap to generate but predictable, so use them only for purposes such as jitter.
    """
    draw = random.Random(os.urandom(32)).getrandbits
    while True:
        yield draw(64)
