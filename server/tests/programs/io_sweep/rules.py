"""What a node may do about a fault, and what it must say."""

import re
from pathlib import Path

from tests.programs.io_sweep.cases import Case
from tests.programs.io_sweep.life import Broken
from tests.programs.io_sweep.tracer import Call

EXIT_DATA_DIR, EXIT_DISK, EXIT_SHORTAGE = 4, 5, 6
_CAUSES = {
    "ENOSPC": r"No space left|disk is full|no disk space",
    "EIO": r"Input/output error|I/O error",
    "EMFILE": r"open files",
    "EAGAIN": r"\bthreads?\b|\bprocesses\b",
}
_CRASH = r"this is a bug|panicked|Traceback| bug\b"
_LOST_DATA = (
    r"is damaged|(wal|snapshot)-\S+ is missing|was deleted or moved|move this directory away"
    r"|change its owner"
)


def is_shortage(case: Case) -> bool:
    return case.error != "EIO"


def names_cause(case: Case, text: str) -> bool:
    return bool(re.search(_CAUSES[case.error], text))


def may_be_silent(case: Case) -> bool:
    """Return whether a lasting fault needs no word if the step succeeds all the same.

    A node can do without some reads and threads, such as those that measure its log.
    """
    return case.kind in ("open", "read", "thread") and case.error != "ENOSPC"


def _syncs_directory(call: Call, data: Path) -> bool:
    return call.kind == "sync" and call.path == data


def _opens_directory(call: Call, data: Path) -> bool:
    return call.kind == "open" and f'"{data}"' in call.text and "O_NONBLOCK" not in call.text


def must_exit(calls: list[Call]) -> bool:
    """Return whether a write or sync of the live log has failed."""
    return any(call.is_injected and call.changes_log for call in calls)


def check_words(case: Case, text: str) -> None:
    """Check that the log and /readyz report no crash, and blame nothing but the fault."""
    wrong = [_CRASH, *(words for error, words in _CAUSES.items() if error != case.error)]
    if found := re.search("|".join(wrong + [_LOST_DATA] * is_shortage(case)), text):
        raise Broken(f"it says {found[0].strip()!r}")


def check_exit(case: Case, calls: list[Call], data: Path, code: int, *, had_started: bool) -> None:
    """Check that the fault justifies this exit code."""
    # The names of the segments are part of the live log.
    is_about_log = any(call.is_injected and _syncs_directory(call, data) for call in calls)
    if must_exit(calls) or (is_about_log and had_started):
        allowed = [EXIT_DISK]
    elif not is_shortage(case):
        first = next(call for call in calls if call.is_injected)
        is_unreadable = first.kind == "read" if had_started else _opens_directory(first, data)
        allowed = [EXIT_DATA_DIR] if is_unreadable else [EXIT_DATA_DIR, EXIT_DISK]
    else:
        # A start may fail, but only with a code after which systemd tries again.
        allowed = [] if had_started else [EXIT_DISK, EXIT_SHORTAGE]
    if code not in allowed:
        raise Broken(f"it has exited with {code}" + " during its start" * (not had_started))


def check_calls(calls: list[Call], data: Path) -> None:
    """Check that the node relies on no write or sync that has failed.

    A restart can't show that, because the system's cache has the data even after a failed sync.
    """
    has_log_failed, is_directory_unsynced, unsafe = False, False, set()
    for call in calls:
        if has_log_failed and call.changes_log:
            raise Broken(f"it uses the log after a failed write or sync: {call.text}")
        has_log_failed |= call.is_injected and call.changes_log
        if _syncs_directory(call, data):
            is_directory_unsynced = call.is_injected
        elif call.is_injected:
            unsafe |= {call.path} if call.kind in ("write", "sync") else set()
        elif call.kind == "rename" and call.path in unsafe:
            raise Broken(f"it puts a file to use after a failed write or sync: {call.text}")
        elif call.kind == "unlink" and is_directory_unsynced and call.path.match("wal-*"):
            raise Broken(f"it deletes log after a failed sync of the directory: {call.text}")
        elif call.kind == "unlink" or (call.kind == "open" and "O_TRUNC" in call.text):
            unsafe.discard(call.path)


def check_confirmed(case: Case, calls: list[Call], grants: int) -> None:
    """Check that each of so many grants, asked for one after the other, has had a sync."""
    if case.kind == "sync" and must_exit(calls):
        synced = sum(it.changes_log and it.kind == "sync" and not it.is_injected for it in calls)
        if grants > synced:
            raise Broken(f"it has confirmed {grants} grants with {synced} syncs")
