"""Reads `recipes.toml` and runs its scripts."""

import os
import shutil
import subprocess
import tempfile
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from tools.builds.environments import ROOT, WORK
from tools.release.source import REPOSITORY, copy_to
from tools.release.version import current

PACKAGES = ROOT / "packages"
IMAGES = f"ghcr.io/{REPOSITORY.split('/')[-2].lower()}"


@dataclass(frozen=True)
class Recipe:
    """The scripts of one package. `recipes.toml` explains the fields."""

    name: str
    build: str = ""
    publish: str = ""
    dry_run: str = ""
    published: str = ""
    install: Mapping[str, str] = field(default_factory=dict)
    run: str = ""

    @property
    def source(self) -> Path:
        return WORK / "release" / self.name

    @property
    def out(self) -> Path:
        return PACKAGES / self.name

    def variables(self) -> dict[str, str]:
        return {
            "VERSION": current(),
            "REPOSITORY": REPOSITORY,
            "IMAGES": IMAGES,
            "CLONE": ROOT.as_posix(),
            "SOURCE": self.source.as_posix(),
            "OUT": self.out.as_posix(),
            "CARGO_TARGET_DIR": os.environ.get("CARGO_TARGET_DIR", str(WORK / "release/target")),
        }

    def run_in_copy(self, script: str) -> None:
        """Run a script in a new copy of the working tree, and exit if it fails."""
        copy_to(self.source)
        self._run(script, self.source)

    def _run(self, script: str, folder: Path) -> None:
        # Without the full path, Windows would prefer the bash of WSL to that of Git.
        command = [shutil.which("bash") or "bash", "-euo", "pipefail", "-c", script]
        variables = {**os.environ, **self.variables()}
        if code := subprocess.run(command, cwd=folder, env=variables, check=False).returncode:
            raise SystemExit(f"{self.name}: a command ended with exit code {code}")

    def make(self) -> None:
        """Build the package into `out`."""
        shutil.rmtree(self.out, ignore_errors=True)
        self.out.mkdir(parents=True)
        self.run_in_copy(self.build)

    def try_built(self, way: str) -> None:
        """Install the files that `make` left in `out`, and take a lock with them."""
        # Windows may keep a program's file open for a moment after the program has ended.
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
            self._run(f"{self.install[way]}\n{self.run}", Path(folder))

    def upload(self, *, dry_run: bool) -> None:
        """Publish whatever the registry lacks of this version."""
        script = self.dry_run if dry_run else self.publish
        if self.published:
            # If the look-up itself fails, the registry still refuses a second upload.
            said = f'echo "{self.name}: $VERSION is already published"'
            script = f"if {self.published}; then {said}; exit; fi\n{script}"
        self.run_in_copy(script)


RECIPES = {
    name: Recipe(name, **scripts)
    for name, scripts in tomllib.loads(
        Path(__file__).with_suffix(".toml").read_text("utf-8")
    ).items()
}
