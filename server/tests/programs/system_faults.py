"""Gives a server process a faulty disk or resolver, or a kernel that lacks socket options."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.programs.servers import Server, is_static

HANG = "hang"


class SystemFaults:
    """The faults of the servers that it is attached to. They can change while the servers run."""

    def __init__(self, folder: Path, *servers: Server) -> None:
        if sys.platform != "linux" or shutil.which("cc") is None:
            pytest.skip("these faults need Linux and a C compiler")
        if any(is_static(server.program) for server in servers):
            pytest.skip("a static program ignores LD_PRELOAD")
        folder.mkdir()
        self._folder = folder
        source, library = Path(__file__).with_suffix(".c"), folder / "faults.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
        self._write("look_ups", "")
        self.variables = {"LD_PRELOAD": str(library), "FAULTS_FOLDER": str(folder)}
        """The environment variables that give a process these faults."""
        for server in servers:
            server._env |= self.variables

    def delay_syncs(self, seconds: float) -> None:
        """Set how long each sync takes. This also affects those that have begun."""
        self._write("sync_ms", str(int(1_000 * seconds)))

    def fail_folder_syncs(self, number: int) -> None:
        """Make each sync of a folder fail with this `errno`. Files can still be synced."""
        self._write("folder_errno", str(number))

    def refuse_options(self, level: int, *options: int) -> None:
        """Make `setsockopt` fail for these options."""
        for option in options:
            self._write(f"option_{level}_{option}", "refused")

    def resolve(self, name: str, *addresses: str) -> None:
        """Set the answer for a name below `.example`: addresses, none for a failure, or `HANG`."""
        self._write(name, " ".join(addresses))

    def look_ups(self) -> list[str]:
        """Return the name or address of each look-up that has begun."""
        return (self._folder / "look_ups").read_text().split()

    def _write(self, name: str, text: str) -> None:
        (self._folder / "new").write_text(text)
        (self._folder / "new").replace(self._folder / name)
