"""Uses the commands of 31feb5d3 as scripts do. Never adapt this program to a newer client."""

import json
import subprocess
import sysconfig
from pathlib import Path

import ticketing.sync


def command(*words: str) -> subprocess.CompletedProcess[str]:
    program = Path(sysconfig.get_path("scripts"), "ticketing")
    return subprocess.run([program, *words], capture_output=True, text=True, check=False)


checked = command("check", "--prefix", "31feb5d3/", "--json")
assert checked.returncode == 0, checked
assert json.loads(checked.stdout)

hung = command("run", "--at-most", "1s", "nightly", "--", "sleep", "100")
assert hung.returncode == 124, hung
with ticketing.sync.connect() as client:
    client.acquire("nightly", wait_timeout=30).release()
