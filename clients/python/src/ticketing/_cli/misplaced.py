"""Warns about a line in the style of flock(1), whose command `ticketing run` takes for keys."""

import os
from collections.abc import Sequence

from ticketing._cli.command import paths_of
from ticketing._cli.outcomes import say, shown
from ticketing._cli.program import program
from ticketing._cli.requests import RunRequest, split

_SHELLS = {"ash", "bash", "csh", "dash", "fish", "ksh", "mksh", "sh", "tcsh", "zsh"}


def warn_about_programs(words: Sequence[str], request: RunRequest) -> None:
    """Print a warning if a key after the first names a program. `words` begins with `run`."""
    own, _ = split(words)
    keys = {key if isinstance(key, bytes) else key.encode() for key in request.keys}
    is_key = [os.fsencode(word) in keys for word in own]
    later = [at for at in range(2, len(own)) if is_key[at - 1] and is_key[at]]
    shells = [
        at for at in later if os.path.basename(own[at]) in _SHELLS and "-c" in own[at + 1 : at + 2]
    ]
    if request.quiet and not shells:
        return
    if at := next((at for at in later if at in shells or _is_program(own[at])), None):
        import shlex

        # The arguments are left out, because they may contain a password.
        right_form = shlex.join([*own[:at], "--", own[at], "..."])
        say(
            f"{shown([own[at]])} names a program, but this line locks it as a key;"
            f" to run it, put -- before it: {program()} {right_form}"
        )


def _is_program(word: str) -> bool:
    return any(os.path.isfile(path) and os.access(path, os.X_OK) for path in paths_of(word))
