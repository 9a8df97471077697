"""A job that says whether it is in the foreground, at its start and after every pause."""

import os
import signal

EVENTS = {signal.SIGINT, signal.SIGCONT}
signal.pthread_sigmask(signal.SIG_BLOCK, EVENTS)
terminal = os.open("/dev/tty", os.O_RDWR)


def say(event: str) -> None:
    place = "foreground" if os.tcgetpgrp(terminal) == os.getpgrp() else "background"
    os.write(terminal, f"<{event} in the {place} as {os.getpid()}>\n".encode())


say("started")
while signal.sigwait(EVENTS) == signal.SIGCONT:
    say("resumed")
signal.signal(signal.SIGINT, signal.SIG_DFL)
signal.pthread_sigmask(signal.SIG_UNBLOCK, EVENTS)
signal.raise_signal(signal.SIGINT)
