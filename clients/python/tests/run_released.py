"""Runs the releases' examples and programs against their release, and against today's client.

Usage: python run_released.py CLONE COMMIT [CLONE COMMIT]...
Each release's program is named after its COMMIT. Identical examples run once.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerThread

TESTS = Path(__file__).resolve().parent


def main(words: list[str]) -> None:
    """Raise an error if a program fails, or writes to standard error."""
    programs = {}
    for clone, commit in zip(words[::2], words[1::2], strict=True):
        released = Path(clone, "clients/python").resolve()
        application = TESTS / "released" / f"application_{commit}.py"
        for program in (*sorted(released.glob("examples/*.py")), application):
            programs[program.read_bytes()] = program, released
    with ServerThread() as server:
        for program, released in programs.values():
            for client in (released, TESTS.parent):
                variables = {"TICKETING_URL": server.url, "PYTHONPATH": str(client / "src")}
                done = subprocess.run(
                    [sys.executable, "-B", program],
                    env=clean_environment() | variables,
                    capture_output=True,
                    text=True,
                    timeout=120,
                    check=False,
                )
                if done.returncode or done.stderr:
                    sys.exit(f"{program} fails with the client in {client}:\n{done.stderr}")
    print(f"{len(programs)} programs work with their own release and with today's client")


if __name__ == "__main__":
    main(sys.argv[1:] or sys.exit(__doc__))
