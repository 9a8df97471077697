"""Runs a subprocess that builds a snapshot from the previous snapshot and the log.

The subprocess only reads files, so the server can keep writing. The subprocess is spawned rather
than forked, so it shares no locks, threads or open files with the server.
"""

import asyncio
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

from ticketing_server.cluster import snapshot_file
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.driver.environment import clean_environment
from ticketing_server.driver.threads import NO_THREAD, try_in_thread
from ticketing_server.storage.directory import Directory, UnusableDirectory
from ticketing_server.storage.identity import read_identity
from ticketing_server.storage.wal import read_log
from ticketing_server.table.compiled import CompiledTable
from ticketing_server.table.interface import Table
from ticketing_server.table.python.table import PythonTable

_LENGTH_BYTES = 8
_NICENESS = 10
_TABLES: dict[str, type[Table]] = {PythonTable.name: PythonTable, CompiledTable.name: CompiledTable}


class SnapshotFailed(Exception):
    """Raised if a snapshot couldn't be created. The log remains intact."""


async def make_snapshot(
    path: str | Path, index: int, table_type: type[Table] = PythonTable
) -> tuple[bytes, bytes]:
    """Create a snapshot in a subprocess.

    Return the snapshot file's contents and the state checksum. The snapshot covers all log entries
    up to `index`, which must already be on disk and applied. If the calling task is cancelled, the
    subprocess is killed.
    """
    # `Popen` uses vfork. uvloop's subprocess support uses fork, which would stall all clients
    # while it copies the page tables of a large server.
    try:
        child = subprocess.Popen(
            (sys.executable, "-m", __name__, os.fspath(path), str(index), table_type.name),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=clean_environment(),
        )
    except BlockingIOError:
        raise SnapshotFailed(NO_THREAD.replace("thread", "subprocess", 1)) from None
    result = try_in_thread("replay", partial(_read_result, child))
    if result is None:
        with child:
            child.kill()
        raise SnapshotFailed(NO_THREAD)
    try:
        return await asyncio.shield(result)
    except asyncio.CancelledError:
        child.kill()
        with suppress(Exception):
            await result
        raise


def _read_result(child: subprocess.Popen[bytes]) -> tuple[bytes, bytes]:
    """Read the snapshot file and the checksum from the subprocess, and wait for it to exit.

    The whole file is read into one buffer in a single call, which releases the GIL. Assembling a
    large file from chunks on the event loop would stall all clients.
    """
    assert child.stdout is not None
    assert child.stderr is not None
    with child, ThreadPoolExecutor(1) as reader:
        # Read both pipes at once, so that the subprocess can't block on a full one.
        problem = reader.submit(child.stderr.read)
        length = int.from_bytes(child.stdout.read(_LENGTH_BYTES), "big")
        file = child.stdout.read(length)
        checksum = child.stdout.read()
    if child.returncode != 0 or not checksum:
        lines = problem.result().decode(errors="replace").strip().splitlines()
        raise SnapshotFailed(lines[-1] if lines else f"exit code {child.returncode}")
    return file, checksum


def make_from(
    directory: Directory, index: int, table_type: type[Table] = PythonTable
) -> tuple[bytes, bytes]:
    """Create a snapshot up to log entry `index`; see `make_snapshot` for the return value.

    A store may be writing to the directory concurrently. Raise `ValueError` or `OSError` if another
    snapshot has just been installed, or if entry `index` isn't on disk yet.
    """
    identity = read_identity(directory)
    if identity is None:
        raise UnusableDirectory(f"{directory.label} is not a data directory")
    replay = read_log(directory, identity.log_id, is_live=True).replay
    previous = None if replay.mark is None else directory.read(replay.mark.name)
    return snapshot_file.make(previous, replay.entries, index, table_type)


def main() -> int:
    """Create a snapshot, and write its length, contents and checksum to standard output."""
    path, index, table_name = sys.argv[1:]
    os.nice(_NICENESS)
    try:
        directory = RealDirectory(path, is_reader=True)
        file, checksum = make_from(directory, int(index), _TABLES[table_name])
    except (ValueError, OSError, UnusableDirectory) as error:
        print(error, file=sys.stderr)
        return 1
    sys.stdout.buffer.writelines((len(file).to_bytes(_LENGTH_BYTES, "big"), file, checksum))
    sys.stdout.buffer.flush()
    return 0


if __name__ == "__main__":
    sys.exit(main())
