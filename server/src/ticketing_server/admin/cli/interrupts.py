"""Keeps a signal from ending a command while it has files to hand over."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def deferred() -> Iterator[None]:
    """Hold back Ctrl-C, SIGTERM and the loss of the terminal until the block has ended."""
    held = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    # A blocked signal becomes pending even if it is ignored, as SIGHUP is under `nohup`.
    heeded = [number for number in held if signal.getsignal(number) != signal.SIG_IGN]
    before = signal.pthread_sigmask(signal.SIG_BLOCK, heeded)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def raise_if_pending() -> None:
    """Leave the block of `deferred` early if the command has been told to stop."""
    if signal.sigpending() & {signal.SIGINT, signal.SIGTERM}:
        raise KeyboardInterrupt
