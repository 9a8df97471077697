"""Takes the commands from the manual, and does what its sentences tell a reader to do."""

import re
import textwrap
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from tools.builds.environments import ROOT
from tools.machines import programs
from tools.machines.machine import Machine, eventually
from tools.machines.network import ClientHost
from tools.testing.code_blocks import code_blocks

SETTINGS = "/etc/ticketing/environment"
READY = "curl --silent --fail --max-time 30 http://127.0.0.1:5228/readyz"
MAIN_PID = "systemctl show --value --property MainPID ticketing"
HELD = 75
"""The exit code of `ticketing` for a key that somebody holds."""


def text_of(section: str) -> str:
    """Return a section, such as `server.md#memory`, without its subsections."""
    page, _, anchor = section.partition("#")
    (path,) = (*ROOT.glob(f"docs/{page}"), *ROOT.glob(f"docs/operate/{page}"))
    _, *parts = re.split(r"(?m)^##+ (.*)", f"## \n{path.read_text()}")
    anchors = [re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in parts[::2]]
    return parts[1::2][anchors.index(anchor)]


def blocks(section: str) -> list[str]:
    """Return the commands of a section."""
    return code_blocks(text_of(section), "sh")


def steps_in(name: str) -> list[str]:
    """Return the blocks of commands in the comment at the top of a file in `deploy`."""
    found = re.findall(r"(?m)(?:^#   .*\n)+", (ROOT / "deploy" / name).read_text())
    return [textwrap.dedent(re.sub("(?m)^#", "", block)) for block in found]


def command_in_text(start: str) -> str:
    """Return the command that begins like this in a sentence of install.md."""
    (command,) = re.findall(rf"`({start}[^`]*)`", (ROOT / "docs/install.md").read_text())
    return command


def on_each(machines: Sequence[Machine], step: Callable[[Machine], object]) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(step, machines))


def copy_package(machine: Machine, pattern: str = "ticketingd_*_amd64.deb") -> None:
    (file,) = programs.packages().glob(pattern)
    machine.put({file.name: file})


def install_package(machine: Machine) -> str:
    copy_package(machine)
    return machine.run(blocks("install.md#on-each-machine")[1])


def edit(machine: Machine, file: str = SETTINGS, **settings: object) -> None:
    """Change the values of settings that the file has."""
    changes = (f"-e '/^TICKETING_{name.upper()}=/s|=.*|={it}|'" for name, it in settings.items())
    machine.run(f"sed -i {' '.join(changes)} {file}")


def prepare_server(machine: Machine) -> str:
    """Follow server.md up to the start, and return the commands for that."""
    make, start = blocks("server.md#start-the-server")
    machine.run(f"{make}sed -i '/^# Cluster/,$d' {SETTINGS}")
    # The default would only make each test wait longer for its first lock.
    edit(machine, restart_grace="1s")
    machine.send("secrets/secret secrets/ca.pem", machine.client_host)
    return start


def wait_until_ready(*machines: Machine) -> None:
    for machine in machines:
        eventually(lambda it=machine: not it.attempt(READY).returncode, f"{machine} is ready")


def choose_grace_and_token(token: int) -> str:
    """Return disasters.md's variables for a restore, after a database has stored `token`."""
    (block,) = blocks("disasters.md#choose-the-grace-and-the-lowest-token")
    return re.sub(r"(?<=\(\()\d+", str(token), block)


class Client:
    """The `ticketing` command on the client host. The commands in `variables` configure it."""

    def __init__(self, client_host: ClientHost, variables: str) -> None:
        self.client_host, self.variables = client_host, variables

    @classmethod
    def of(cls, client_host: ClientHost, section: str) -> Client:
        """Return a client with the variables of a section."""
        (block,) = blocks(section)
        return cls(client_host, block.partition("ticketing run")[0])

    def take(self, key: str) -> int:
        """Wait for a key, keep it for an hour, and return its token."""
        return int(self._answer(f"acquire -q --wait 5m --lease 1h {key}", 0).partition(":")[0])

    def expect_held(self, key: str) -> None:
        self._answer(f"acquire --no-wait {key}", HELD)

    def check(self, commands: str = "ticketing check") -> str:
        """Return the output of commands that end with a check."""
        return self._answer(commands.removeprefix("ticketing "), 0)

    def _answer(self, words: str, code: int) -> str:
        """Repeat a command while no server is available, as during an election or a pause."""
        tries = []

        def is_answered() -> bool:
            tries.append(self.client_host.attempt(f"{self.variables}\nticketing {words}"))
            print(f"client-host$ ticketing {words}\n{tries[-1].stdout.decode()}", flush=True)
            return tries[-1].returncode != 69

        eventually(is_answered, "a server answers")
        assert tries[-1].returncode == code
        return tries[-1].stdout.decode()


def first_lock(client_host: ClientHost, section: str) -> str:
    """Follow a section that takes a lock and runs the check, and return the output."""
    client = Client.of(client_host, section)
    printed = client.check(blocks(section)[0].removeprefix(client.variables))
    assert re.search(r"I hold orders/42 with token \d+", printed)
    assert "took and released" in printed
    return printed
