"""Writes the TLS files for one of a server's ports, and has the server check them."""

import subprocess
from pathlib import Path

from tests.programs.servers import node_settings, run
from tests.programs.tls.certificate_maker import certificates_of

PREFIXES = ("", "admin-", "peer-")


class TlsFiles:
    """A chain of two certificates for `localhost`, its key and its root."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.cert, self.key, self.ca = (folder / name for name in ("a.pem", "a.key", "b.pem"))
        self.write()

    def write(self, chain: str = "{server}{mid}", **words: str) -> None:
        words["server"] = f"by=mid host=localhost {words.get('server', '')}"
        self.made = certificates_of(words)
        for path, text in ((self.cert, chain), (self.key, "{server:key}"), (self.ca, "{ca}")):
            path.write_text(text.format_map(self.made))

    def settings(self, prefix: str) -> dict[str, str]:
        """Return the settings of a server that uses the files for one port."""
        ca = "ca" if prefix == "peer-" else "client-ca"
        paths = {"cert": self.cert, "key": self.key, ca: self.ca}
        found = {f"{prefix}tls-{part}": str(path) for part, path in paths.items()}
        if prefix == "admin-":
            found["admin-listen"] = "127.0.0.1:0"
        if prefix == "peer-":
            found |= {
                name.replace("_", "-"): it for name, it in node_settings(self.folder)[2].items()
            }
        return found


def check(command: list[str], settings: dict[str, str]) -> subprocess.CompletedProcess[str]:
    flags = [f"--{name}={value}" for name, value in settings.items()]
    flags += ["--listen=127.0.0.1:0", "--http-listen=off", "--check"]
    return run(command, *flags)
