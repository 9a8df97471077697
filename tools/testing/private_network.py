"""Moves a test into a network namespace that has only loopback, with its own packet filter."""

import ctypes
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_CLONE_NEWNS, _CLONE_NEWNET = 0x00020000, 0x40000000


def _run(*words: str | Path) -> None:
    subprocess.run(words, check=True, timeout=30)


def _check(result: int) -> None:
    if result:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


@contextmanager
def private_network(resolv_conf: Path) -> Iterator[None]:
    """Isolate this thread, and the threads and processes that it starts. This needs root.

    They see `resolv_conf` as /etc/resolv.conf.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    with open("/proc/thread-self/ns/net") as outside:
        _check(libc.unshare(_CLONE_NEWNET | _CLONE_NEWNS))
        try:
            _run("mount", "--make-rprivate", "/")
            _run("ip", "link", "set", "lo", "up")
            _run("nft", "table inet test { chain input { type filter hook input priority 0; }; }")
            _run("mount", "--bind", resolv_conf, "/etc/resolv.conf")
            try:
                yield
            finally:
                _run("umount", "--lazy", "/etc/resolv.conf")
        finally:
            _check(libc.setns(outside.fileno(), _CLONE_NEWNET))


def add_filter(rule: str) -> None:
    """Apply an nft rule to all packets that arrive in the private network."""
    _run("nft", f"add rule inet test input {rule}")
