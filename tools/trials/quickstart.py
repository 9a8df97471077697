"""Runs a README's quickstart in a fresh clone, as a new user would.

The quickstart is everything up to the first `text` block, which shows the expected output. `sh`
blocks contain commands. Any other block is saved as a file if the text above it says "Save …
`NAME`". If a block's last command starts a server, the next block runs in another terminal.
"""

import atexit
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import free_ports

from tools.release.source import snapshot_to
from tools.testing.code_blocks import parse_blocks

SERVERS = ("ticketing-server --data-dir off --restart-grace 0", "nox -s serve")
"""Commands that start a server.

If a shell block in the README ends with one of these commands, the server is left running for the
blocks that follow.
"""
SECONDS = 900.0
SERVER_SECONDS = 60.0
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
_SAVED = re.compile(r"\b[Ss]ave [^`\n]*`([\w./-]+)`")


class BadPage(ValueError):
    """The page doesn't contain a runnable quickstart. The message says why."""


class CommandFailed(Exception):
    """A quickstart command failed. The message contains the command's output."""


@dataclass
class Quickstart:
    """The commands that a page tells a new user to run, and the expected output."""

    terminals: list[str]
    """One shell script per terminal. Every script but the last leaves a server running."""
    program: str
    """The commands in the quickstart's last shell block, used to rerun the example."""
    expected: str


@cache
def _snapshot() -> Path:
    """Return a git repository that holds the working tree, until this process ends."""
    folder = Path(tempfile.mkdtemp(prefix="ticketing-repository-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    snapshot_to(folder / "ticketing")
    return folder / "ticketing"


def fresh_clone(parent: Path, name: str = "my-clone") -> Path:
    """Clone the working tree into `parent`, under a name that no page can rely on."""
    clone = parent / name
    subprocess.run(["git", "clone", "--quiet", _snapshot(), clone], check=True)
    return clone


def read_quickstart(page: str) -> Quickstart:
    """Extract a page's quickstart. Raises BadPage if the page has none."""
    scripts, program = [""], ""
    for block in parse_blocks(page):
        kind, text = block.language, block.code
        if kind == "text":
            if not program:
                break
            return Quickstart(scripts, program, expected=text)
        if kind == "sh":
            program = text
            scripts[-1] += text
            if text.rstrip().endswith(SERVERS):
                scripts.append("")
        elif saved := _SAVED.findall(block.text_above):
            scripts[-1] += f"cat > {saved[-1]} <<'END-OF-FILE'\n{text}END-OF-FILE\n"
    raise BadPage("no `sh` block followed by a `text` block with what it prints")


def matches(expected: str, printed: str) -> bool:
    """Return whether the output ends with the expected lines.

    Fencing token values and terminal colours are ignored.
    """
    lines = expected.strip().splitlines()
    pattern = "\n".join(re.sub(r"\d+$", r"\\d+", re.escape(line)) for line in lines)
    return re.search(rf"(^|\n){pattern}$", _COLOUR.sub("", printed).strip()) is not None


def user_environment(**more: str) -> dict[str, str]:
    """Return the environment variables that a new user would have.

    No virtual environment is active, and no Ticketing variables are set. As on Debian, pip refuses
    to install packages outside a virtual environment. Git may fetch only from local folders.
    """
    environment = clean_environment()
    own = str(Path(sys.prefix) / "bin")
    if sys.prefix != sys.base_prefix:
        folders = environment.get("PATH", "").split(os.pathsep)
        environment["PATH"] = os.pathsep.join(name for name in folders if name != own)
    environment.pop("VIRTUAL_ENV", None)
    environment.pop("PYTHONPATH", None)
    environment["PIP_REQUIRE_VIRTUALENV"] = "1"
    environment["GIT_ALLOW_PROTOCOL"] = "file"
    return environment | more


def new_user(home: Path, **more: str) -> dict[str, str]:
    """Create an empty home directory, and return the environment of a user who has only that."""
    home.mkdir()
    environment = {
        name: value
        for name, value in user_environment().items()
        if not name.startswith(("XDG_", "CARGO_", "UV_", "GOPATH", "GOMODCACHE", "GIT_CONFIG"))
    }
    # The installed toolchains stay, even if rustup keeps them in the real home.
    environment.setdefault("RUSTUP_HOME", str(Path.home() / ".rustup"))
    # Java ignores HOME.
    environment["MAVEN_OPTS"] = f"-Duser.home={home} -XX:TieredStopAtLevel=1"
    # Optimising takes most of a build's time. `./nox -s packages` tries the optimised programs.
    environment["CARGO_PROFILE_RELEASE_OPT_LEVEL"] = "0"
    environment["CARGO_PROFILE_RELEASE_LTO"] = "off"
    return environment | {"HOME": str(home), "DOTNET_CLI_TELEMETRY_OPTOUT": "1"} | more


def run(terminals: Sequence[str], folder: Path, environment: Mapping[str, str]) -> str:
    """Run the scripts in `folder`, and return the last script's output.

    Any servers started by the scripts listen on free ports, and are stopped before this function
    returns. Raises CommandFailed if a command fails.
    """
    *servers, last = terminals
    environment = dict(environment)
    with ExitStack() as stack:
        for script in servers:
            environment |= stack.enter_context(_server(script, folder, environment))
        done = subprocess.run(
            ["bash", "-eu", "-c", last],
            cwd=folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=SECONDS,
            check=False,
        )
    if done.returncode:
        raise CommandFailed(f"exit code {done.returncode}:\n{done.stdout[-4000:]}")
    return done.stdout


@contextmanager
def _server(script: str, folder: Path, environment: Mapping[str, str]) -> Iterator[dict[str, str]]:
    """Run a server in the background.

    Yields a dict containing the environment variable that tells clients the server's URL.
    """
    # The script may build for minutes first, and an ephemeral port wouldn't stay free that long.
    address = f"127.0.0.1:{free_ports(1)[0]}"
    own = {"TICKETING_LISTEN": address, "TICKETING_HTTP_LISTEN": "127.0.0.1:0"}
    log_path = folder.with_suffix(".log")
    with log_path.open("wb") as log:
        process = subprocess.Popen(
            ["bash", "-eu", "-c", script],
            cwd=folder,
            env={**environment, **own},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        deadline = time.monotonic() + SECONDS
        while not _listens(address):
            if process.poll() is not None or time.monotonic() > deadline:
                raise CommandFailed(f"no server is listening:\n{log_path.read_text()[-4000:]}")
            time.sleep(0.1)
        yield {"TICKETING_URL": f"ticketing://{address}"}
    finally:
        # Signal the whole process group, to stop both the shell and the server that it started.
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGTERM)
        process.wait(SERVER_SECONDS)


def _listens(address: str) -> bool:
    host, _, port = address.rpartition(":")
    try:
        socket.create_connection((host, int(port)), timeout=1).close()
    except OSError:
        return False
    return True
