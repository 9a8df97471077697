"""Explains which file, directory or mount is in the way if the system refuses access."""

import errno
import os
import shlex
import stat
import sys
from contextlib import suppress
from pathlib import Path

from ticketing_server.protocol import formats_gen as formats
from ticketing_server.storage.names import is_snapshot

# The commands must load on Windows.
if sys.platform != "win32":
    import grp
    import pwd

_NOT_ALLOWED = frozenset((errno.EACCES, errno.EPERM, errno.EROFS))
"""The errors that missing permissions or a read-only file system cause."""
_IN_THE_WAY = frozenset((errno.EACCES, errno.EPERM, errno.ENOENT, errno.ENOTDIR, errno.EADDRINUSE))
"""The errors of a Unix socket whose cause may be a file or a directory."""
_READ_WRITE = os.R_OK | os.W_OK


def unreadable(path: Path, error: OSError) -> str:
    """Return why a file can't be read, as the words that follow its name."""
    text = f"can't be read: {error.strerror}"
    if not isinstance(error, PermissionError) or sys.platform == "win32":
        return text
    blocking = _closed_parent(path)
    if blocking is None and os.access(path, os.R_OK):
        return f"{text} for the user {_user(os.geteuid())}"
    subject = "the file" if blocking is None else f"the directory {blocking}"
    return f"{text} {_for_user(subject, blocking or path)}; give that user access to it"


def directory_obstacle(path: Path) -> str:
    """Return what keeps a server from using or creating a data directory, or nothing."""
    if (closed := _closed_parent(path)) is not None:
        return _denied(closed, "give that user access to it")
    if problem := dangling_link(path):
        return problem
    if not os.path.isdir(path):
        parent = Path(os.path.realpath(path)).parent
        if not os.path.isdir(parent) or os.access(parent, os.W_OK):
            return ""
        return _read_only(parent) or _denied(parent, "create the data directory for that user")
    blocking = next((found for found, mode in _needs(path) if not os.access(found, mode)), None)
    if blocking is None:
        return ""
    user = _user(os.geteuid())
    folder = shlex.quote(str(path))
    flag = "" if blocking == path else "-R "
    if _owner(blocking) == os.geteuid():
        advice = f"run: chmod {flag}u+rwX {folder}"
    else:
        advice = f"if that is the server's user, then as root, run: chown {flag}{user} {folder}"
    return _read_only(blocking) or _denied(blocking, advice)


def socket_obstacle(path: Path, error: OSError) -> str:
    """Return what keeps a server from making a Unix socket, or nothing if `error` says it all."""
    if error.errno not in _IN_THE_WAY:
        return ""
    if (closed := _closed_parent(path)) is not None:
        return _denied(closed, "give that user access to it")
    if not os.path.isdir(path.parent):
        return f"there is no directory {path.parent}; create it, or choose another path"
    if os.path.lexists(path) and not path.is_socket():
        return "a file that isn't a socket is in the way; remove it, or choose another path"
    is_denied = isinstance(error, PermissionError)
    if is_denied and not os.access(path.parent, os.W_OK):
        return _denied(path.parent, "give that user access to it")
    # Without write access, the server can't find out whether the socket is in use.
    if path.is_socket() and (is_denied or not os.access(path, os.W_OK)):
        return (
            f"{os.strerror(errno.EACCES)} {_for_user('the socket', path)}; if no server uses it,"
            " remove it, or choose another path"
        )
    return ""


def is_present(path: Path) -> bool:
    """Return whether the path exists. Unlike `Path.exists`, raise OSError if that is unknown."""
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return False
    return True


def directory_problem(path: Path, error: OSError) -> str:
    """Return why a call in a data directory has failed, if refused access or a link is why."""
    if error.errno not in _NOT_ALLOWED:
        return dangling_link(path)
    return directory_obstacle(path) or f"{error.strerror} for the user {_user(os.geteuid())}"


def dangling_link(path: Path) -> str:
    """Return the message for a path that leads through a link without a target, or nothing."""
    for link in (path, *path.parents):
        with suppress(OSError):
            if link.is_symlink() and not link.exists():
                return (
                    f"{link} is a link to {link.readlink()}, which doesn't exist; mount its disk,"
                    " or correct the link"
                )
    return ""


def inode_hint(path: Path, error: OSError) -> str:
    """Return the words to add to "no space", if the disk has no free inodes."""
    if error.errno != errno.ENOSPC:
        return ""
    for up in (path, *path.parents):
        with suppress(OSError):
            disk = os.statvfs(up)
            is_out = disk.f_files and not disk.f_favail
            return ": the disk has no free inodes (see df -i)" if is_out else ""
    return ""


def _needs(folder: Path) -> list[tuple[Path, int]]:
    """Return the access that a server needs. It replaces other files instead of changing them."""
    names: list[str] = []
    with suppress(OSError):
        names = sorted(name for name in os.listdir(folder) if os.path.isfile(folder / name))
    segments = [name for name in names if name.startswith(formats.SEGMENT_PREFIX)]
    written = ("lock", *segments[-2:])
    read = (*written, *segments, formats.IDENTITY_FILE, formats.REPLACED_FILE)
    files = [name for name in names if name in read or is_snapshot(name)]
    modes = [(folder / name, _READ_WRITE if name in written else os.R_OK) for name in files]
    return [(folder, _READ_WRITE | os.X_OK), *modes]


def _closed_parent(path: Path) -> Path | None:
    """Return the first directory on the way to `path` that this user may not enter."""
    parents = (*reversed(path.parents), *reversed(Path(os.path.realpath(path)).parents))
    return next((up for up in parents if os.path.isdir(up) and not os.access(up, os.X_OK)), None)


def _read_only(path: Path) -> str:
    """Return the message for a path on a read-only mount, or nothing for any other path."""

    def device(path: Path) -> int | None:
        with suppress(OSError):
            return path.stat().st_dev if os.statvfs(path).f_flag & os.ST_RDONLY else None
        return None

    mount = Path(os.path.realpath(path))
    if (own := device(mount)) is None:
        return ""
    while mount.parent != mount and device(mount.parent) == own:
        mount = mount.parent
    return (
        f"{mount} is mounted read-only; mount it for writing, or under systemd, add the data"
        " directory to ReadWritePaths"
    )


def _denied(path: Path, advice: str) -> str:
    subject = f"the {'directory' if os.path.isdir(path) else 'file'} {path}"
    return f"{os.strerror(errno.EACCES)} {_for_user(subject, path)}; {advice}"


def _for_user(subject: str, path: Path) -> str:
    text = f"for the user {_user(os.geteuid())}"
    with suppress(OSError):
        found = path.stat()
        owner = f"{_user(found.st_uid)}:{_group(found.st_gid)}"
        mode = stat.S_IMODE(found.st_mode)
        text += f" ({subject} belongs to {owner} and has mode {mode:03o})"
    return text


def _owner(path: Path) -> int | None:
    with suppress(OSError):
        return path.stat().st_uid
    return None


def _user(number: int) -> str:
    with suppress(KeyError):
        return pwd.getpwuid(number).pw_name
    return str(number)


def _group(number: int) -> str:
    with suppress(KeyError):
        return grp.getgrgid(number).gr_name
    return str(number)
