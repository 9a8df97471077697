"""Runs a release's examples and programs against that release, and against today's client.

Usage: python run_released.py RELEASED_CLIENT_FOLDER COMMIT, where the program is named after COMMIT
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerThread

TESTS = Path(__file__).resolve().parent


def main(released: Path, commit: str) -> None:
    """Raise an error if a program fails, or writes to standard error."""
    application = TESTS / "released" / f"application_{commit}.py"
    programs = [*sorted(released.glob("examples/*.py")), application]
    with ServerThread() as server:
        for client in (released, TESTS.parent):
            variables = {"TICKETING_URL": server.url, "PYTHONPATH": str(client / "src")}
            for program in programs:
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
            print(f"{len(programs)} programs work with the client in {client}")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), sys.argv[2])
