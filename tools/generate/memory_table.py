"""Generates the table in docs/server.md from the limits that ticketingd derives from its memory.

`./nox -s spec -- --limits` writes it. The tests only compare.
"""

import re
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import make_certificates

from tools.builds.environments import ROOT
from tools.builds.ticketingd_build import ticketingd_path

ADVICE = "run `./nox -s spec -- --limits`, and commit what it writes"
PAGE = ROOT / "docs" / "server.md"
BEGIN = "<!-- limits: written by tools/generate/memory_table.py -->\n"
END = "<!-- limits end -->\n"
SIZES = ("256MiB", "1GiB", "4GiB")
LIMITS = ("max-connections", "max-waiters", "max-held-keys")


def limits(program: str, *flags: str) -> list[str]:
    """Return the values of `LIMITS` with these flags."""
    command = [program, *flags, "--print-settings"]
    printed = subprocess.check_output(command, env=clean_environment(), text=True)
    values = dict(re.findall(r"^(max-\S+) +(\d+) ", printed, re.MULTILINE))
    return [f"{int(values[name]):,}" for name in LIMITS]


def page(program: str) -> str:
    """Return the page with an up-to-date table."""
    rows = [["memory", "TLS", "connections", "waiters", "held keys"], ["---"] * 5]
    with TemporaryDirectory() as folder:
        made = make_certificates(Path(folder))
        tls = {"yes": [f"--tls-cert={made.server_cert}", f"--tls-key={made.server_key}"], "no": []}
        for size in SIZES:
            common = [f"--max-memory={size}", f"--data-dir={folder}/data"]
            shown = re.sub(r"(?<=\d)(?=\D)", " ", size)
            rows += [[shown, has, *limits(program, *common, *flags)] for has, flags in tls.items()]
    before, rest = PAGE.read_text("utf-8").split(BEGIN)
    table = "".join(f"| {' | '.join(row)} |\n" for row in rows)
    return f"{before}{BEGIN}\n{table}\n{END}{rest.split(END)[1]}"


if __name__ == "__main__":
    PAGE.write_text(page(ticketingd_path()), "utf-8")
