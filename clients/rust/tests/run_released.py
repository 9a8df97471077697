"""Builds and runs a release's examples, and its program in `released/`, with today's crate.

Usage: `run_released.py RELEASED_REPOSITORY COMMIT [CRATE]`. The program is named after COMMIT.
To check the programs themselves, give the release's own crate as CRATE.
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


def main() -> int:
    """Run each program against a server, and return 1 if one fails."""
    released = Path(sys.argv[1]).resolve()
    crate = Path(sys.argv[3]).resolve() if sys.argv[3:] else CRATE
    sources = sorted(released.glob("clients/rust/examples/*.rs"))
    if not sources:
        raise SystemExit(f"{released} has no Rust examples")
    sources.append(CRATE / "tests" / "released" / f"{sys.argv[2]}.rs")
    programs = {f"released-{source.stem}": source for source in sources}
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
