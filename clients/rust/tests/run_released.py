"""Builds and runs the releases' examples, and their programs in `released/`, with today's crate.

Usage: `run_released.py [--own] CLONE COMMIT [CLONE COMMIT]...`. Each program is named after its
COMMIT. `--own` takes the crate of the first release instead, to check the programs themselves.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from ticketing_server.testing import ServerThread

CRATE = Path(__file__).resolve().parents[1]
TARGET = CRATE / "target"
# The features are those of the tests, so that cargo reuses their dependencies.
MANIFEST = """
[workspace]
[package]
name = "released"
edition = "2021"
[dependencies]
ticketing-client = {{ path = {crate}, features = ["tls"] }}
tokio = {{ version = "1", features = ["macros", "rt-multi-thread", "io-util"] }}
"""


def toml_string(path: Path) -> str:
    """Return the path as a TOML string."""
    return json.dumps(str(path), ensure_ascii=False)


def distinct_programs(words: list[str]) -> dict[str, Path]:
    """Return the sources of these releases by a name for each program, without identical ones."""
    found = {}
    for clone, commit in zip(words[::2], words[1::2], strict=True):
        examples = sorted(Path(clone).resolve().glob("clients/rust/examples/*.rs"))
        if not examples:
            raise SystemExit(f"{clone} has no Rust examples")
        for source in (*examples, CRATE / "tests" / "released" / f"{commit}.rs"):
            found[source.read_bytes()] = f"released-{Path(clone).name}-{source.stem}", source
    return dict(found.values())


def main() -> int:
    """Run each program against a server, and return 1 if one fails."""
    is_own = sys.argv[1] == "--own"
    crate = Path(sys.argv[2], "clients/rust").resolve() if is_own else CRATE
    programs = distinct_programs(sys.argv[1 + is_own :])
    manifest = MANIFEST.format(crate=toml_string(crate))
    for name, source in programs.items():
        manifest += f'[[bin]]\nname = "{name}"\npath = {toml_string(source)}\n'
    package = TARGET / "released"
    package.mkdir(parents=True, exist_ok=True)
    (package / "Cargo.toml").write_text(manifest, "utf-8")
    shutil.copy(CRATE / "Cargo.lock", package)
    subprocess.run(["cargo", "build", "--quiet", "--target-dir", TARGET], cwd=package, check=True)
    plain = {name: value for name, value in os.environ.items() if not name.startswith("TICKETING_")}
    failed = 0
    with ServerThread() as server:
        for name, source in programs.items():
            variables = {**plain, "TICKETING_URL": server.url}
            if subprocess.call([TARGET / "debug" / name], env=variables, timeout=120):
                print(f"failed: {source}")
                failed += 1
    print(f"{len(programs) - failed} passed, {failed} failed, 0 skipped")
    return 1 if failed else 0


if __name__ == "__main__":
    raise SystemExit(main())
