"""Tests the order in which `ticketing run` sees signals."""

from __future__ import annotations

import subprocess
import sys

import pytest
from waiting import LONG

# A process of its own, because `Signals` replaces the handlers of the process that uses it.
PROGRAM = """
import signal, sys
from ticketing._cli.channel import Channel
from ticketing._cli.signals import Signals

with Signals() as signals:
    signals.catch(signal.SIGTSTP, signal.SIGCONT)
    for burst in sys.argv[1:]:
        for name in burst.split():
            signal.raise_signal(signal.Signals["SIG" + name])
        numbers = signals.wait(Channel.pair()[0])[0]
        print(*(signal.Signals(number).name[3:] for number in numbers))
"""


@pytest.mark.parametrize(
    ("bursts", "seen"),
    [
        (["TSTP CONT"], ["TSTP CONT"]),
        (["CONT TSTP"], ["TSTP CONT"]),
        (["CONT", "TSTP"], ["CONT", "TSTP"]),
    ],
)
def test_a_pause_and_a_resume_that_come_together_end_with_the_resume(bursts, seen):
    printed = subprocess.check_output(
        [sys.executable, "-c", PROGRAM, *bursts], text=True, timeout=LONG
    )
    assert printed.splitlines() == seen
