"""Tests which Rust builds the arm64 package."""

from dataclasses import replace
from pathlib import Path
from subprocess import CalledProcessError

import pytest

from tools.builds import arm64
from tools.builds.toolchains import ARM64_TOOLS, RUST_FOR_ARM64


def script(path: Path, line: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{line}\n")
    path.chmod(0o755)


@pytest.mark.parametrize("has_target", [True, False])
def test_the_older_rust_is_used_only_without_rustups_target(
    has_target: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # rustc prints the library's folder even if the library is not installed.
    script(tmp_path / "rustc", f"echo '{tmp_path / 'lib'}'")
    if has_target:
        (tmp_path / "lib").mkdir()
    script(tmp_path / "deploy/package/build", f"""echo "$* $PATH" > '{tmp_path}/call'; exit 1""")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(arm64, "ROOT", tmp_path)
    monkeypatch.setattr(arm64, "PACKAGES", tmp_path / "packages")
    monkeypatch.setattr(arm64, "lacks", lambda: "")

    with pytest.raises(CalledProcessError):
        arm64.build()

    call = (tmp_path / "call").read_text()
    assert ("--ignore-rust-version" in call) != has_target
    assert (str(RUST_FOR_ARM64) in call) != has_target
    (older,) = (tool for tool in ARM64_TOOLS if tool.name.startswith("Rust"))
    assert replace(older, probe="not-installed").is_there() == has_target
