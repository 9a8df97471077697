"""The entry point for the `ticketing` command."""

import gc
import os
import signal
import sys
from collections.abc import Sequence

from ticketing._cli.key_prefix import warn_about_prefix
from ticketing._cli.outcomes import Exit, say, say_error, say_warning
from ticketing._cli.requests import (
    AnyRequest,
    BenchRequest,
    CheckRequest,
    RunRequest,
    UsageError,
    plain_run,
)
from ticketing._host import log


def main(words: Sequence[str] | None = None) -> int:
    """Run the `ticketing` command and return its exit code. `words` defaults to `sys.argv[1:]`."""
    given = sys.argv[1:] if words is None else words
    try:
        request = _read(given)
    except UsageError as error:
        say(error)
        return Exit.USAGE
    log.sink = say_error if getattr(request, "quiet", False) else say_warning
    warn_about_prefix(request)
    if isinstance(request, BenchRequest):
        from ticketing._cli.bench import bench

        code = bench(request)
    elif isinstance(request, CheckRequest):
        from ticketing._cli.check import check

        code = check(request)
    elif not isinstance(request, RunRequest):
        from ticketing._cli.calls import call

        code = call(request)
    elif hasattr(os, "fork"):
        if words is None:
            gc.disable()  # Imports create little garbage. The keeper turns collection on again.
        from ticketing._cli.front import run
        from ticketing._cli.misplaced import warn_about_programs

        warn_about_programs(given, request)
        code = run(request)
        if words is None and code >= 0:
            os._exit(code)  # Nothing is buffered, and a normal exit costs as much as a start.
    else:
        say("ticketing run needs Linux, macOS or another Unix")
        return Exit.USAGE
    return code if code >= 0 else _end_by(-code)


def _read(words: Sequence[str]) -> AnyRequest:
    if request := plain_run(words):
        return request
    from ticketing._cli.arguments import parse

    return parse(words)


def _end_by(number: int) -> int:
    """Kill this process with signal `number`.

    This lets the shell see which signal terminated the command.
    """
    import resource

    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # A core dump of this process is useless.
    if number != signal.SIGKILL:
        signal.signal(number, signal.SIG_DFL)
    os.kill(os.getpid(), number)
    return 128 + number  # Process 1 of a container isn't ended by its own signals.
