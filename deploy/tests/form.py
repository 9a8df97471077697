"""Fills in the Deploy page in a browser, and runs what it shows."""

import os
import re
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from containers import DEPLOY, START_TIMEOUT_S, Container
from ticketing_server.driver.environment import clean_environment

PAGE = DEPLOY.parent / "docs/deploy/form.html"
TAKE_A_LOCK = """
import ticketing.sync
with ticketing.sync.connect(connect_for=60) as client, client.acquire("form") as ticket:
    print(ticket.token)
"""


class Form:
    """The page, opened from its file. `problems` collects its errors and network requests."""

    def __init__(self, context: Any) -> None:
        self.page = context.new_page()
        self.problems: list[str] = []
        self.page.on("console", lambda message: self.problems.append(message.text))
        self.page.on("pageerror", lambda error: self.problems.append(str(error)))
        self.page.on("request", self._note_request)
        self.page.goto(PAGE.as_uri())
        self.page.wait_for_selector("[data-block]")

    def _note_request(self, request: Any) -> None:
        if not request.url.startswith(PAGE.parent.as_uri()):
            self.problems.append(request.url)

    def fill(self, **answers: str | bool) -> dict[str, str]:
        """Answer these fields, and return the blocks to copy. An `_` in a name stands for `-`."""
        for key, answer in answers.items():
            field = f"[name={key.replace('_', '-')}]"
            if isinstance(answer, bool):
                self.page.set_checked(field, answer)
            elif key in ("mode", "server", "platform"):
                self.page.check(f"{field}[value='{answer}']")
            else:
                self.page.eval_on_selector("details", "(details) => { details.open = true; }")
                self.page.fill(field, answer)
        read = "(all) => Object.fromEntries(all.map((pre) => [pre.dataset.block, pre.textContent]))"
        blocks: dict[str, str] = self.page.eval_on_selector_all("[data-block]", read)
        return blocks

    def paste(self, name: str, text: str) -> dict[str, str]:
        """Replace a field's text from the clipboard, and return the blocks to copy."""
        self.page.evaluate("(text) => navigator.clipboard.writeText(text)", text)
        self.page.press(f"[name={name}]", "ControlOrMeta+a")
        self.page.keyboard.press("ControlOrMeta+v")
        return self.fill()

    def open(self, address: str) -> dict[str, str]:
        """Load the page anew from this address, and return the blocks to copy."""
        self.page.goto("about:blank")
        self.page.goto(address)
        self.page.wait_for_selector(".deploy-result h2")
        return self.fill()

    def problem(self, name: str) -> str:
        text: str = self.page.text_content(f"#deploy-{name}-problem")
        return text


def shell_environment() -> dict[str, str]:
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    return clean_environment() | {"PATH": path}


def shell(
    script: str, folder: Path, environment: Mapping[str, str] | None = None, patience: int = 2
) -> str:
    """Run commands from the page in a POSIX shell, and return what they print."""
    done = subprocess.run(
        ["sh", "-eu", "-c", script],
        cwd=folder,
        env=environment or shell_environment(),
        capture_output=True,
        text=True,
        timeout=patience * START_TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, script + done.stdout + done.stderr
    return done.stdout


def lock_with(client_block: str, folder: Path) -> None:
    """Take a lock with nothing but the page's variables for clients."""
    (folder / "lock.py").write_text(TAKE_A_LOCK)
    assert int(shell(f"{client_block}python lock.py", folder)) > 0


class Pasted(Container):
    """A server that is started by pasting commands into a shell, in the folder of its log."""

    def start(self) -> None:
        # With exec, the signal that stops the server reaches it.
        script = re.sub(r"(?m)^(?=\w+/bin/)|^\((.*)\)$", self._replace_shell, self.command[0])
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                ["sh", "-eu", "-c", script],
                cwd=self.log.parent,
                env=self.environment or shell_environment(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    @staticmethod
    def _replace_shell(found: re.Match[str]) -> str:
        return found[1] or "exec "


def variables_in(environment_file: str, folder: Path) -> Mapping[str, str]:
    """Return the variables that a shell reads from the file."""
    (folder / "read.env").write_text(environment_file)
    pairs = shell("set -a; . ./read.env; env -0", folder).split("\0")
    return dict(pair.split("=", 1) for pair in pairs if pair.startswith("TICKETING_"))
