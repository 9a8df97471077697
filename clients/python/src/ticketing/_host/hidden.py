"""Keeps secrets out of error reports, which show the variables of each frame of a traceback.

A tuple's own `repr` isn't enough, because Sentry lists its members. Pickled clients record the path
of this module.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, Self


class Hidden[T]:
    """Holds an option that isn't validated yet, so its value may have any type."""

    def __init__(self, value: T) -> None:
        self.value: Final = value

    def __repr__(self) -> str:
        return "<hidden>"


class HiddenBytes(bytes):
    """A validated secret, which the core can use like other bytes."""

    def __repr__(self) -> str:
        return "<hidden>"

    __str__ = __repr__


class FoundSecret(HiddenBytes):
    """A secret from the environment or a file. It comes out of a pickle empty."""

    def __reduce__(self) -> tuple[type[FoundSecret], tuple[()]]:
        return FoundSecret, ()

    def __deepcopy__(self, memo: dict[int, object]) -> Self:
        return self


@contextmanager
def hiding_variables() -> Iterator[None]:
    """Decorate a function that parses secrets, so that its errors carry no variables."""
    programs_error = sys.exception()
    try:
        yield
    except Exception as raised:
        import traceback  # slow to import, and rarely needed

        error: BaseException | None = raised
        while error is not None and error is not programs_error:
            traceback.clear_frames(error.__traceback__)
            error = error.__context__
        raise
