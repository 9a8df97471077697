"""Keeps a mistyped path from creating an empty data directory next to the real data."""

import os
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ticketing_server.driver.descriptors import is_out_of_descriptors
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.storage.identity import MAGIC_PREFIX, NAME


def refuse_if_nested(path: Path) -> None:
    """Raise `UnusableDirectory` if `path` is inside or directly above another data directory."""
    if os.path.lexists(path / NAME):
        return
    # Either spelling can be the slip: through a link into a data directory, or out of one.
    outer = [*Path(os.path.abspath(path)).parents, *Path(os.path.realpath(path)).parents]
    inner: list[Path] = []
    with _if_readable():
        inner = sorted(Path(os.path.abspath(path)).iterdir())
    for where, others in (("inside", outer), ("directly above", inner)):
        if other := next(filter(_is_data_directory, others), None):
            raise UnusableDirectory(
                f"no data directory is created at {path}, because that is {where} the data"
                f" directory {other}. A server there would know no tickets, and could grant held"
                f" keys again. To use the existing data, set --data-dir {shlex.quote(str(other))}."
                " If that data is no longer needed, move it somewhere else first"
            )


@contextmanager
def _if_readable() -> Iterator[None]:
    """Ignore an OSError, unless it is a shortage, which says nothing about the file."""
    try:
        yield
    except OSError as error:
        if is_out_of_descriptors(error):
            raise


def _is_data_directory(path: Path) -> bool:
    with _if_readable():
        if (path / NAME).is_file():
            with (path / NAME).open("rb") as file:
                return file.read(len(MAGIC_PREFIX)) == MAGIC_PREFIX
    return False
