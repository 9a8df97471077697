"""Runs the servers defined in a deployment file locally, without a container engine.

Each container or host gets its own loopback address, so it can use the port numbers from the file.
Container names, published ports and directories are replaced with their local equivalents.
Everything else is used exactly as written. An image's variables and commands come from its
Dockerfile, and its program from this machine. `deploy/machines` runs the real images.
"""

import json
import random
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
import ticketing.sync
from ticketing_conformance.polling import eventually
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.driver.environment import clean_environment
from ticketing_spec.own_tools import put_on_path

from tools.builds import ticketingd_build

DEPLOY = Path(__file__).resolve().parents[1]
START_TIMEOUT_S = 60 * TIME_SCALE
STOP_TIMEOUT_S = START_TIMEOUT_S / 2
REFERENCE, TICKETINGD = "ticketing-server", "ticketingd"
IMAGES = {REFERENCE: "Dockerfile", TICKETINGD: "Dockerfile.ticketingd"}
WRITABLE, SOCKETS = "/var/lib/ticketing", "/run/ticketing"
ADMIN_SOCKET = f"unix:{SOCKETS}/admin.sock"

put_on_path()


def local_program(path: str) -> Path:
    """Return this machine's copy of a program. The variable TICKETINGD names a build to use."""
    if (name := Path(path).name) != TICKETINGD:
        return Path(sys.executable).with_name(name)
    try:
        return Path(ticketingd_build.ticketingd_path())
    except SystemExit as missing:
        pytest.skip(str(missing))


@dataclass
class Container:
    """A server from a deployment file, with the substitutions needed to run it locally."""

    name: str
    address: str
    command: Sequence[str]
    environment: Mapping[str, str]
    replaced: Mapping[str, str]
    """Maps the deployment's names, addresses and directories to their local equivalents."""
    log: Path
    http_port: int = 5228
    process: subprocess.Popen[bytes] | None = field(default=None, repr=False)

    @property
    def sockets(self) -> Path:
        """The folder that stands in for the container's `/run/ticketing`."""
        return self.log.with_name(f"{self.log.name}.run")

    def translate(self, text: str) -> str:
        """Replace names, addresses and directories in `text` with their local equivalents."""
        # The servers share this machine, so none of them can listen on all IPv6 addresses.
        text = re.sub(r",\[::\]:\d+", "", text)
        replaced = {SOCKETS: str(self.sockets), **self.replaced, "0.0.0.0": self.address}
        longest_first = sorted(replaced, key=len, reverse=True)
        names = "|".join(map(re.escape, longest_first))
        pattern = rf"(?<![\w.])({names})(?![\w.-]|://)"
        return re.sub(pattern, lambda found: replaced[found[0]], text)

    def variables(self) -> dict[str, str]:
        """Return the environment of the container's processes."""
        self.sockets.mkdir(exist_ok=True)
        given = {name: self.translate(text) for name, text in self.environment.items()}
        # The image's PATH lists directories that don't exist on this machine.
        given.pop("PATH", None)
        return {**clean_environment(), **given}

    def refusal(self) -> str:
        """Return why the server refuses its settings, or "" if it accepts them.

        A server that other machines can reach has stricter rules. The addresses therefore stay as
        the file has them, and nothing listens.
        """
        addresses = {
            name: text
            for name, text in self.environment.items()
            if name.endswith(("_LISTEN", "_CLUSTER")) and not text.startswith("unix:")
        }
        done = subprocess.run(
            [local_program(self.command[0]), "--check-files"],
            env=self.variables() | addresses,
            capture_output=True,
            text=True,
            timeout=START_TIMEOUT_S,
            check=False,
        )
        return done.stderr if done.returncode else ""

    def admin(self, *words: str) -> bytes:
        """Run the image's admin command as `docker exec` does, and return its output."""
        is_daemon = Path(self.command[0]).name == TICKETINGD
        program, *before = (TICKETINGD, "admin") if is_daemon else ("ticketing-admin",)
        return subprocess.check_output(
            [local_program(program), *before, *words],
            env=self.variables() | {"TICKETING_ADMIN_ADDRESS": self.translate(ADMIN_SOCKET)},
            timeout=START_TIMEOUT_S,
        )

    def start(self) -> None:
        """Start the server without waiting for it to be ready."""
        program = local_program(self.command[0])
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [str(program), *map(self.translate, self.command[1:])],
                env=self.variables(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def status(self, path: str, headers: Mapping[str, str] | None = None) -> int:
        """Request `path` and return the HTTP status, or 0 if the server doesn't respond."""
        connection = HTTPConnection(self.address, self.http_port, timeout=5)
        try:
            connection.request("GET", path, headers=headers or {})
            return connection.getresponse().status
        except OSError:
            return 0
        finally:
            connection.close()

    def wait(self, path: str) -> None:
        """Poll the HTTP endpoint at `path` until it reports success."""

        def is_up() -> bool:
            assert self.process is not None
            assert self.process.poll() is None, f"{self.name}:\n{self.log.read_text()}"
            return self.status(path) == 200

        eventually(is_up, self.log.read_text, every_s=0.05)

    def stop(self) -> None:
        """Stop the server with SIGTERM, as service managers do, and wait for it to exit."""
        if self.process is not None:
            self.process.terminate()
            try:
                self.process.wait(STOP_TIMEOUT_S)
            finally:
                self.process.kill()


@contextmanager
def running(containers: Sequence[Container], ready: str = "/readyz") -> Iterator[None]:
    """Start all servers, wait until they are ready, and stop them at the end of the block."""
    try:
        for container in containers:
            container.start()
        for container in containers:
            container.wait(ready)
        yield
    finally:
        for container in containers:
            container.stop()


def expect_lock(url: str, secret: str, **options: Any) -> None:
    """Take a key, and release it."""
    with (
        ticketing.sync.connect(url, secret=secret, **options) as client,
        client.acquire("orders/42", wait_timeout=START_TIMEOUT_S) as ticket,
    ):
        assert ticket.token > 0


def is_granted(url: str, secret: str, key: str) -> bool:
    """Try to take a key for an hour, and leave it held."""
    words = ["acquire", "--no-wait", "--conflict-exit-code", "0", "--lease", "1h", key]
    variables = clean_environment() | {"TICKETING_URL": url, "TICKETING_SECRET": secret}
    command = [local_program("ticketing"), *words]
    return bool(subprocess.check_output(command, env=variables, timeout=START_TIMEOUT_S))


def expect_tickets_to_survive_swaps(
    containers_of: Callable[[str], Sequence[Container]], secret: str
) -> None:
    """Change the image on the same volumes, to ticketingd and back, while keys are held."""
    held: list[str] = []
    for image in (REFERENCE, TICKETINGD, REFERENCE):
        containers = containers_of(image)
        assert {Path(each.command[0]).name for each in containers} == {image}
        url = f"ticketing://{containers[0].address}:5225"
        assert {each.refusal() for each in containers} == {""}
        with running(containers):
            assert all(map(is_healthy, containers))
            assert [key for key in held if is_granted(url, secret, key)] == []
            held.append(f"{image}/{len(held)}")
            assert is_granted(url, secret, held[-1])


def loopback_addresses(count: int) -> list[str]:
    """Return random loopback addresses.

    The standard ports are very unlikely to be in use on these addresses.
    """
    second, third = random.randint(1, 254), random.randint(1, 254)
    return [f"127.{second}.{third}.{number + 1}" for number in range(count)]


def dockerfile(image: str = REFERENCE) -> dict[str, list[str]]:
    """Return the instructions in the last stage of an image's file, with their arguments."""
    text = (DEPLOY / IMAGES[image]).read_text().replace("\\\n", " ")
    found: dict[str, list[str]] = {}
    for line in text.rpartition("\nFROM ")[2].splitlines()[1:]:
        if line and not line.startswith("#"):
            name, _, arguments = line.partition(" ")
            found.setdefault(name, []).append(arguments.strip())
    return found


def image_environment(image: str = REFERENCE) -> dict[str, str]:
    """Return the environment variables that the image sets."""
    pairs = [pair for line in dockerfile(image)["ENV"] for pair in shlex.split(line)]
    return dict(pair.split("=", 1) for pair in pairs)


def image_command(image: str = REFERENCE) -> list[str]:
    """Return the image's entry point as an argument list."""
    (entry_point,) = dockerfile(image)["ENTRYPOINT"]
    words: list[str] = json.loads(entry_point)
    return words


def is_healthy(container: Container) -> bool:
    """Return whether the image's health check succeeds for this container."""
    (line,) = dockerfile(Path(container.command[0]).name)["HEALTHCHECK"]
    program, *words = json.loads(line.partition("CMD ")[2])
    words = [word.replace("127.0.0.1", container.address) for word in words]
    done = subprocess.run(
        [local_program(program), *words],
        env=container.variables(),
        capture_output=True,
        timeout=START_TIMEOUT_S,
        check=False,
    )
    return done.returncode == 0
