"""Process utilities: exit codes, file limits, GC tuning and systemd notifications."""

import asyncio
import errno
import gc
import os
import socket
import sys
import threading
import time
from collections.abc import Mapping
from contextlib import suppress

from ticketing_server.driver.threads import NO_THREAD, REFUSED
from ticketing_server.protocol.limits import Limits

# The commands must load on Windows, to say that they don't run there.
if sys.platform != "win32":
    import resource

EXIT_BUG = 1
EXIT_DATA_DIR = 4
EXIT_DISK = 5
EXIT_SHORTAGE = 6
_FILES_BESIDE_CONNECTIONS = 256
_M_ARENA_MAX = -8
_STACK_BYTES = 2 * 1024 * 1024


def reclassify_shortage(code: int, text: str) -> tuple[int, str]:
    """Return the exit code and message of a failed start, or others if a shortage caused it.

    A supervisor may then try again. The settings, the listeners and the data directory each report
    their failures as text, which includes the system's reason.
    """
    if REFUSED in text:
        return EXIT_SHORTAGE, NO_THREAD
    if any(os.strerror(number) in text for number in (errno.EMFILE, errno.ENFILE)):
        return EXIT_SHORTAGE, f"there are too few file descriptors to start: {text}"
    return code, text


def files_needed(limits: Limits) -> int:
    """Return how many files the server may need to have open at once.

    This allows for the maximum number of clients, plus the maximum number of pending handshakes.
    """
    return limits.connections + limits.handshakes_max + _FILES_BESIDE_CONNECTIONS


def raise_file_limit(limits: Limits) -> str:
    """Raise the open file limit if necessary.

    Return a warning for the operator, or "" if there is nothing to report.
    """
    needed = files_needed(limits)
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= needed:
        return ""
    # Only root can raise the hard limit.
    hards = (hard,) if hard == resource.RLIM_INFINITY else (max(hard, needed), hard)
    for new_hard in hards:
        new_soft = needed if new_hard == resource.RLIM_INFINITY else min(needed, new_hard)
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (new_soft, new_hard))
        except OSError, ValueError:
            continue
        soft = new_soft
        break
    least = limits.connections + _FILES_BESIDE_CONNECTIONS
    if soft >= least:
        return ""
    return (
        f"--max-connections {limits.connections} needs at least {least} open files (better"
        f" {needed}), but the system allows only {soft}: raise LimitNOFILE (ulimit -n) or lower"
        " --max-connections"
    )


def save_address_space() -> None:
    """Make threads reserve less memory, for a process whose address space is limited.

    With glibc, each thread would reserve 8 MiB for its stack, and 64 MiB for its own heap.
    """
    import ctypes

    threading.stack_size(_STACK_BYTES)
    with suppress(AttributeError):
        ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)


def freeze_survivors(phase: str, info: Mapping[str, int]) -> None:
    """A `gc.callbacks` hook that excludes long-lived objects from garbage collection.

    It freezes the objects that survive each full collection. Otherwise, every full collection would
    scan every ticket. With a million tickets, that takes half a second, which is too long for a
    leader to pause. Use this hook only if `leaves_no_cycles` returns true.
    """
    if phase == "stop" and info["generation"] == 2:
        gc.freeze()


def leaves_no_cycles(loop: asyncio.AbstractEventLoop) -> bool:
    """Return whether closed connections are freed without the garbage collector.

    If they need the garbage collector, `freeze_survivors` would keep them in memory forever.
    Neither the server nor uvloop creates reference cycles, but asyncio's transports do.
    """
    return type(loop).__module__.partition(".")[0] == "uvloop"


def notify(state: str, env_socket: str) -> None:
    """Send a state such as "READY=1" to systemd. Do nothing if `env_socket` is empty."""
    if not env_socket:
        return
    address = "\0" + env_socket[1:] if env_socket.startswith("@") else env_socket
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sock:
            sock.settimeout(1.0)
            sock.sendto(state.encode(), address)
    except OSError:
        # The server must keep working even if the service manager can't be reached.
        return


def notify_reloading(env_socket: str) -> None:
    """Notify systemd that a reload has begun.

    The caller must send "READY=1" once the reload is complete.
    """
    notify(f"RELOADING=1\nMONOTONIC_USEC={time.monotonic_ns() // 1_000}", env_socket)


def notify_socket() -> str:
    """Return the systemd notification socket's address, or "" if there is none."""
    return os.environ.get("NOTIFY_SOCKET", "")
