"""Tests how `ticketing run` tells an interactive shell from a command that Ctrl-C interrupts."""

from __future__ import annotations

import signal
from itertools import chain, count, repeat
from signal import SIGTSTP, SIGTTOU
from types import SimpleNamespace

import pytest
from ticketing._cli import witness


def stat(*, blocked=(), ignored=(), caught=()) -> list[bytes]:
    masks = (sum(1 << (number - 1) for number in it) for it in (blocked, ignored, caught))
    return [b"0"] * 29 + [b"%d" % mask for mask in masks]


STEP_S = 0.01
BOTH = (SIGTSTP, SIGTTOU)
AT_PROMPT = stat(ignored=BOTH)
SETTING_TSTP = stat(blocked=BOTH, ignored=[SIGTTOU], caught=[SIGTSTP])
SETTING_TTOU = stat(blocked=BOTH, ignored=[SIGTSTP], caught=[SIGTTOU])


@pytest.mark.parametrize(
    ("states", "is_shell", "waits"),
    [
        pytest.param([AT_PROMPT], True, False, id="shell"),
        pytest.param([SETTING_TSTP, SETTING_TTOU, AT_PROMPT], True, True, id="readline"),
        pytest.param([stat()], False, False, id="plain"),
        pytest.param([stat(ignored=[SIGTTOU])], False, False, id="timeout"),
        pytest.param([stat(blocked=BOTH, caught=BOTH)], False, False, id="in a handler"),
        pytest.param([SETTING_TSTP], False, True, id="blocked for good"),
    ],
)
def test_a_shell_is_recognised_while_readline_sets_its_handlers(
    monkeypatch: pytest.MonkeyPatch, states: list, is_shell: bool, waits: bool
) -> None:
    seen, clock = chain(states, repeat(states[-1])), count(0, STEP_S)
    monkeypatch.setattr(witness, "stat_of", lambda _: next(seen))
    monkeypatch.setattr(witness, "time", SimpleNamespace(monotonic=lambda: next(clock)))
    monkeypatch.setattr(signal, "getsignal", lambda _: signal.SIG_DFL)
    assert witness._is_interactive_shell(1) is is_shell
    taken_s = next(clock)
    assert (taken_s > STEP_S) is waits
    assert taken_s < witness._LEAVE_S
