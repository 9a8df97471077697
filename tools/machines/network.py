"""A network of its own for the machines, which nothing else on this computer can see."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.driver.environment import clean_environment

WAIT_S = 600 * TIME_SCALE
"""How long a command or a boot may take. Emulation is slow, and slower on a busy computer."""
ADDRESSES = {"a": "192.0.2.1", "b": "192.0.2.2", "c": "192.0.2.3"}
CLIENT_HOST = "192.0.2.100"
HOSTS = "127.0.0.1 localhost\n" + "".join(f"{ip} {it}.example\n" for it, ip in ADDRESSES.items())
# A machine that resumes from a saved state remembers the switch's hardware address.
_SET_UP = f"""
    mount --bind hosts /etc/hosts
    ip link set lo up
    ip link add switch address 52:54:00:00:00:ff up type bridge
    ip address add {CLIENT_HOST}/24 dev switch
    for name in {" ".join(ADDRESSES)}; do
        ip tuntap add "to-$name" mode tap
        ip link set "to-$name" master switch up
    done
    echo up
    exec cat
"""


class Shell:
    """Runs scripts in bash, up to the first command that fails."""

    def command(self, script: str) -> list[str]:
        """Return the words that run a script."""
        raise NotImplementedError

    def attempt(self, script: str, given: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        """Run a script with `given` as its input. Its errors are part of its output."""
        return subprocess.run(
            self.command(script),
            env=clean_environment(),
            input=given,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=WAIT_S,
            check=False,
        )

    def run(self, script: str, code: int = 0, given: bytes = b"") -> str:
        """Run a script, and return its output. Raise AssertionError after another exit code."""
        done = self.attempt(script, given)
        printed = done.stdout.decode(errors="replace").strip()
        print(f"{self}$ {script.strip()}\n{printed}", flush=True)  # pytest shows it on a failure.
        if done.returncode != code:
            raise AssertionError(f"exit code {done.returncode} on {self}: {script}\n{printed}")
        return printed


@dataclass
class ClientHost(Shell):
    """This computer as a member of the network. It has the `ticketing` command."""

    home: Path
    pid: int
    """The process that holds the namespaces."""

    def __str__(self) -> str:
        return "client-host"

    def inside(self, *words: str | Path) -> list[str]:
        """Return the words that run a program in the network."""
        return ["nsenter", f"--target={self.pid}", "--net", "--mount", *map(str, words)]

    def command(self, script: str) -> list[str]:
        path = f"PATH={Path(sys.executable).parent}:{os.environ['PATH']}"
        return self.inside("env", f"--chdir={self.home}", path, "bash", "-ec", script)


@contextmanager
def private_network() -> Iterator[ClientHost]:
    """Create the network. It disappears with the last process in it."""
    with TemporaryDirectory(prefix="machines-") as folder:
        Path(folder, "hosts").write_text(HOSTS)
        command, pipe = ["unshare", "--net", "--mount", "sh", "-ec", _SET_UP], subprocess.PIPE
        with subprocess.Popen(command, cwd=folder, stdin=pipe, stdout=pipe) as holder:
            if holder.stdout is None or holder.stdout.readline() != b"up\n":
                raise RuntimeError("the private network can't be created; the cause is above")
            yield ClientHost(Path(folder), holder.pid)
