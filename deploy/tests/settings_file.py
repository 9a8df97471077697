"""Makes slips in a settings file, and gives such a file to ticketingd as the unit does."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import NamedTuple

PACKAGE = Path(__file__).parents[1] / "package"
FORMS = (
    *(f"{{name}}{sign}{{value}}" for sign in (": ", ":", " ", "\t", "", "==", " = ", ":=", "+=")),
    *(f"{{name}}{sign}{{value}}" for sign in ("-", "=\n", "\n=", "\u00a0=", "\uff1d", '="', "='")),
    *(f"{it}{{name}}={{value}}" for it in ("export ", "set ", "ENV ", "Environment=", "- ", "$")),
    *(f"{it}{{name}}={{value}}" for it in ("\ufeff", "\u200b", "  ", "i", ":wq", "// ", "> ")),
    *(f"{{name}}={{value}}{it}" for it in (" # ours", ";", ",", "\\", " \\", '"', " ", "\r")),
    *('{name}="{value}"', "{name}='{value}\"", "{name}=\u201c{value}\u201d", '"{name}={value}"'),
    *('{name}="{value}" # ours', '"{name}": "{value}"', "{name}={value}\n{name}="),
    *("{lower}={value}", "{short}={value}", "--{flag}={value}", "--{flag} {value}"),
)
KEYS = "ADEIRST_-aeio01 \t=#;:.,/'\"\\$\n"


class Slip(NamedTuple):
    text: str
    excused: str
    """The variable that may change unnoticed, because it got another value or became a comment."""


def slips(clean: str, seed: int) -> Iterator[Slip]:
    """Yield versions of a file without end. Each has one line in a wrong form, or one wrong key."""
    random, lines = Random(seed), list(re.finditer(r"(?m)^(\w+)=(.*)", clean))
    while True:
        line = random.choice(lines)
        name, value = line.groups()
        if random.random() < 0.3:
            short = name.removeprefix("TICKETING_")
            names = {"lower": name.lower(), "short": short, "flag": short.lower().replace("_", "-")}
            typed = random.choice(FORMS).format(name=name, value=value, **names)
            yield Slip(clean[: line.start()] + typed + clean[line.end() :], "")
            continue
        at, key = random.randint(line.start() - 1, line.end()), random.choice(KEYS)
        one, two = clean[at], clean[at + 1 : at + 2]
        typed = random.choice([two, one * 2 + two, two + one, key + two, key + one + two])
        text = clean[:at] + typed + clean[at + 2 :]
        is_comment = re.search(rf"(?m)^[#;].*{name[1:]}=", text)
        is_value = at >= line.start(2) and re.search(rf"(?m)^{name}=", text)
        yield Slip(text, name if is_comment or is_value else "")


class SettingsFile:
    def __init__(self, daemon: Path, folder: Path) -> None:
        self.daemon, self.path = daemon, folder / "environment"

    def write(self, text: str) -> None:
        self.path.write_bytes(text.encode())

    def ask(self, command: str, *words: object, **env: str) -> subprocess.CompletedProcess[str]:
        with self.path.open() as stdin:
            return subprocess.run(
                [self.daemon, "environment", command, self.path, *words],
                stdin=stdin,
                env=env,
                cwd=self.path.parent,
                capture_output=True,
                text=True,
            )

    def variables(self) -> dict[str, str]:
        listed = self.ask("run", "/usr/bin/env", "-0").stdout
        return dict(pair.split("=", 1) for pair in listed.split("\0")[:-1])

    def start(self, *flags: str, **drop_in: str) -> subprocess.CompletedProcess[str]:
        """Run the unit's server, up to the point where it would open its ports."""
        of_unit = re.findall(r"(?m)^Environment=(.*)", (PACKAGE / "ticketing.service").read_text())
        more = map("=".join, drop_in.items())
        return self.ask(
            "run", "/usr/bin/env", *of_unit, *more, self.daemon, "--check-files", *flags
        )
