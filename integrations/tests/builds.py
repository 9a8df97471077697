"""Lets the workers of one pytest run share what takes long to build."""

import fcntl
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from pair import toolchain

from tools.trials.quickstart import fresh_clone


def shell(language: str, script: str, folder: Path, **variables: str) -> None:
    """Run commands with a language's toolchain. Skip the test if it isn't installed."""
    given = {**os.environ, **toolchain(language), **variables}
    subprocess.run(["bash", "-ec", script], cwd=folder, env=given, check=True)


@dataclass(frozen=True)
class Builds:
    folder: Path

    @contextmanager
    def lock(self, name: str) -> Iterator[None]:
        """Keep the other workers out of every block with this name."""
        with (self.folder / f"{name}.lock").open("w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield

    def once(self, name: str, build: Callable[[Path], object]) -> Path:
        """Return a folder that `build` has filled, in this worker or in another."""
        folder, done = self.folder / name, self.folder / f"{name}.done"
        with self.lock(name):
            if not done.exists():
                shutil.rmtree(folder, ignore_errors=True)
                folder.mkdir()
                build(folder)
                done.touch()
        return folder

    def clone(self) -> Path:
        """Return this run's clone. Building there leaves the working tree to other checks."""
        return self.once("clone", fresh_clone) / "my-clone"
