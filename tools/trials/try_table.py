"""Checks that an installed server selects the right engine and can grant a ticket.

`nox -s packages` runs this script twice: before and after installing `ticketing-engine`. The
argument is the engine that the server is expected to select automatically.
"""

import json
import re
import subprocess
import sys


def main() -> int:
    """Run the server with each `--engine` setting, and return 0 if all work as expected."""
    import ticketing.sync
    from ticketing_server.testing import ServerProcess

    expected = sys.argv[1]
    for setting in ("auto", "python"):
        engine = expected if setting == "auto" else "python"
        with ServerProcess(engine=setting) as server:
            running = json.loads(server.get("/status"))["engine"]
            with ticketing.sync.connect(server.url) as client, client.acquire("a key") as ticket:
                print(f"--engine {setting}: {running}, token {ticket.token}")
            if running != engine or f"{engine}: " not in server.log:
                sys.exit(f"--engine {setting} must run {engine}:\n{server.log}")
    command = [*ServerProcess.command(), "--engine", "native", "--listen=127.0.0.1:0", "--check"]
    checked = subprocess.run(command, capture_output=True, text=True, timeout=30)
    print(checked.stdout, checked.stderr, sep="", end="")
    if expected == "native":
        return checked.returncode
    return 0 if checked.returncode == 2 and re.search("pip .*install", checked.stderr) else 1


if __name__ == "__main__":
    sys.exit(main())
