"""The command `set-aside`, which empties a data directory without deleting anything.

The files stay on their file system, so the directory may be a mount point. spec/FORMATS.md explains
the order of the steps.
"""

import json
import os
from argparse import Namespace
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from ticketing_server.admin.cli.errors import DIRECTORY, USAGE, AdminError
from ticketing_server.admin.cli.offline import explaining_errors, not_a_data_directory
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.driver.disk.syncing import sync_folder
from ticketing_server.driver.logger import readable
from ticketing_server.protocol import formats_gen as formats
from ticketing_server.settings.permissions import dangling_link
from ticketing_server.storage import stop_files

_MARK = formats.SETTING_ASIDE_FILE
_NUMBER_DIGITS_MAX = 9


def set_aside(options: Namespace) -> str:
    """Move a stopped node's files into a new folder two levels below its data directory."""
    path: Path = options.data_dir
    if dangling_link(path):
        raise not_a_data_directory(path)
    with explaining_errors(path):
        try:
            path.stat()
        except FileNotFoundError:
            return _report(path, None, [], is_json=options.json)
        # The store isn't opened, because a damaged directory is the usual reason for this command.
        with closing(RealDirectory(path, only_check=True)) as directory:
            found = directory.list()
            if not found:
                return _report(path, None, [], is_json=options.json)
            if not any(map(_is_of_a_node, found)):
                raise not_a_data_directory(path)
            names = [name for name in found if name != _MARK]
            to = _destination(path, names, is_begun=_MARK in found)
            if not options.yes:
                raise AdminError(
                    f"{_files(names)} would move to {str(to)!a}, and a server would then start here"
                    " without tickets. That is safe only if the other nodes have a leader, or if"
                    " you restore or recover next. To do it, add --yes",
                    USAGE,
                )
            _move(path, names, to.name)
    return _report(path, to, names, is_json=options.json)


def _is_of_a_node(name: str) -> bool:
    known = (formats.IDENTITY_FILE, *stop_files.REASONS)
    prefixes = (formats.SEGMENT_PREFIX, formats.SNAPSHOT_PREFIX)
    return name.removesuffix(formats.TEMPORARY_SUFFIX) in known or name.startswith(prefixes)


def _destination(path: Path, names: list[str], *, is_begun: bool) -> Path:
    """Return the folder of the interrupted run if there was one, or else the next one."""
    parent = path / formats.SET_ASIDE_FOLDER
    if parent.is_symlink() or (parent.exists() and not parent.is_dir()):
        raise AdminError(f"{str(parent)!a} is a link or a file; rename it first", DIRECTORY)
    numbers = (int(name) for name in _names_in(parent) if _is_number(name))
    last = max(numbers, default=1)
    taken = _names_in(parent / str(last))
    if not is_begun:
        return parent / str(last + 1 if taken else last)
    if twice := next((name for name in names if name in taken), None):
        raise AdminError(
            f"{str(parent / str(last))!a} already has a file {twice!a}, which would be overwritten;"
            " move one of the two away",
            DIRECTORY,
        )
    return parent / str(last)


def _is_number(name: str) -> bool:
    return name.isascii() and name.isdigit() and len(name) <= _NUMBER_DIGITS_MAX


def _names_in(folder: Path) -> list[str]:
    with suppress(FileNotFoundError):
        return os.listdir(folder)
    return []


def _move(path: Path, names: list[str], number: str) -> None:
    with (
        _closing(os.open(path, os.O_RDONLY | os.O_DIRECTORY)) as top,
        _closing(_make_folder(top, formats.SET_ASIDE_FOLDER)) as parent,
        _closing(_make_folder(parent, number)) as to,
    ):
        os.close(os.open(_MARK, os.O_RDONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600, dir_fd=top))
        sync_folder(top)
        for name in names:
            os.rename(name, name, src_dir_fd=top, dst_dir_fd=to)
        sync_folder(to)
        sync_folder(top)
        os.unlink(_MARK, dir_fd=top)
        sync_folder(top)


def _make_folder(parent: int, name: str) -> int:
    """Open a folder, after creating it for its parent's owner if necessary."""
    with suppress(FileExistsError):
        os.mkdir(name, 0o700, dir_fd=parent)
    sync_folder(parent)
    # The directory's owner could plant a link, to have root give away another folder.
    folder = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
    if os.geteuid() == 0 and os.fstat(folder).st_uid == 0:
        owner = os.fstat(parent)
        os.fchown(folder, owner.st_uid, owner.st_gid)
    return folder


@contextmanager
def _closing(fd: int) -> Iterator[int]:
    try:
        yield fd
    finally:
        os.close(fd)


def _files(names: list[str]) -> str:
    return f"{len(names)} file{'' if len(names) == 1 else 's'}"


def _report(path: Path, to: Path | None, names: list[str], *, is_json: bool) -> str:
    if is_json:
        return json.dumps({"moved_to": to and str(to), "files": names}, indent=2) + "\n"
    if to is None:
        return f"nothing to set aside: {readable(str(path))} is empty or doesn't exist\n"
    return f"set aside: moved {_files(names)} to {readable(str(to))}\n"
