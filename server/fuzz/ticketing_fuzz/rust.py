"""Builds the fuzz targets that are written in Rust, and collects their seeds.

Stable Rust can add the coverage counters that libFuzzer needs, so cargo-fuzz isn't required.
"""

import os
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from ticketing_fuzz.steps import spec_frames
from tools.builds.environments import ENGINE, ROOT, WORK
from tools.builds.versions import lacks

_BUILD = WORK / "fuzz"
"""The crates share this folder, so that libFuzzer is compiled only once."""
_COVERAGE = ("level=4", "inline-8bit-counters", "pc-table", "trace-compares")
_BUILD_VARIABLES = {
    "RUSTFLAGS": " ".join(
        ["-Cpasses=sancov-module", *(f"-Cllvm-args=-sanitizer-coverage-{it}" for it in _COVERAGE)]
    ),
    "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "1",
    "CARGO_PROFILE_RELEASE_DEBUG_ASSERTIONS": "true",
    "CARGO_PROFILE_RELEASE_OVERFLOW_CHECKS": "true",
}


@dataclass(frozen=True)
class Crate:
    """A crate whose programs are fuzz targets."""

    group: str
    folder: Path
    lock_file: Path
    """The versions of the dependencies that the fuzzed code is tested and shipped with."""
    write_seeds: Callable[[Path], None]
    """Fills a folder with a subfolder of seeds for each program."""

    def programs(self) -> list[str]:
        """Return the names of the crate's programs."""
        manifest = tomllib.loads((self.folder / "Cargo.toml").read_text(encoding="utf-8"))
        return [program["name"] for program in manifest["bin"]]


@dataclass(frozen=True)
class RustTarget:
    """A program that is linked with libFuzzer."""

    crate: Crate
    program: str

    @property
    def name(self) -> str:
        """The name for `--only`, such as `ticketingd-http`."""
        return f"{self.crate.group}-{self.program}"

    @property
    def about(self) -> str:
        """Where the target's source is."""
        return f"in {self.crate.folder.relative_to(ROOT)}"

    def build(self) -> str:
        """Build the program, and return its path. Raise CalledProcessError if that fails."""
        own_lock_file = self.crate.folder / "Cargo.lock"
        if _changed_s(own_lock_file) < _changed_s(self.crate.lock_file):
            shutil.copyfile(self.crate.lock_file, own_lock_file)
        # With `--target`, cargo keeps the flags from build scripts, which have no libFuzzer.
        build = ["cargo", "build", "--release", f"--target={_host()}", f"--target-dir={_BUILD}"]
        _run([*build, f"--bin={self.program}"], self.crate.folder, _BUILD_VARIABLES)
        return str(_BUILD / _host() / "release" / self.program)

    def seeds(self) -> list[bytes]:
        """Return the seed corpus. Raise an exception if there is none."""
        return [path.read_bytes() for path in (_seeds_of(self.crate) / self.program).iterdir()]


def missing_tool() -> str:
    """Return why the targets can't be built, or "" if they can. libFuzzer itself is in C++."""
    return lacks("cargo") or lacks("c++")


def _changed_s(path: Path) -> float:
    return path.stat().st_mtime if path.exists() else 0


def _run(command: list[str], folder: Path, variables: Mapping[str, str]) -> None:
    subprocess.run(command, cwd=folder, env={**os.environ, **variables}, check=True)


@cache
def _host() -> str:
    return subprocess.check_output(["rustc", "--print=host-tuple"], text=True).strip()


@cache
def _seeds_of(crate: Crate) -> Path:
    folder = _BUILD / "seeds" / crate.group
    shutil.rmtree(folder, ignore_errors=True)
    crate.write_seeds(folder)
    return folder


def _write_server_seeds(folder: Path) -> None:
    """Write the valid inputs of the tests that mutate them, and the spec's certificates."""
    tests = ["cargo", "test", "--quiet", "--locked", "--profile=checked", "-pticketingd"]
    _run([*tests, "--test=hostile", "--test=hostile_files"], ENGINE, {"FUZZ_CORPUS": str(folder)})
    script = [sys.executable, "ticketingd/fuzz/seeds.py", str(folder / "certificates")]
    _run(script, ENGINE, {"PYTHONPATH": str(ROOT / "server")})


def _write_client_seeds(folder: Path) -> None:
    """Write the spec's vectors of the frames that a server sends."""
    stream = folder / "server_stream"
    stream.mkdir(parents=True)
    for version in (4, 5):
        for number, frame in enumerate(spec_frames(version, "server")):
            (stream / f"v{version}-{number}").write_bytes(frame)


_CLIENT = ROOT / "clients" / "rust"
CRATES = (
    Crate("ticketingd", ENGINE / "ticketingd" / "fuzz", ENGINE / "Cargo.lock", _write_server_seeds),
    Crate("rust", _CLIENT / "fuzz", _CLIENT / "Cargo.lock", _write_client_seeds),
)
RUST_TARGETS = {
    target.name: target
    for target in (RustTarget(crate, program) for crate in CRATES for program in crate.programs())
}
