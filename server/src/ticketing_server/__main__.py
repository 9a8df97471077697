"""The entry point of `ticketing-server`, and of `python -m ticketing_server`."""

import signal
import sys
from collections.abc import Sequence


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command and return its exit code."""
    # Loading the server takes a while, and SIGHUP would end the process meanwhile.
    if sys.platform != "win32":
        signal.signal(signal.SIGHUP, lambda *_: None)
    from ticketing_server import cli

    return cli.main(argv)


if __name__ == "__main__":
    sys.exit(main())
