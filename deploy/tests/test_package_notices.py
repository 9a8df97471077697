"""Tests that the package and the archive have the notices of the code in ticketingd."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from containers import DEPLOY, START_TIMEOUT_S

from tools.builds.environments import WORK
from tools.builds.versions import lacks

BUILD_TIMEOUT_S = 20 * START_TIMEOUT_S
QUICK_BUILD = {
    "CARGO_PROFILE_RELEASE_OPT_LEVEL": "0",
    "CARGO_PROFILE_RELEASE_LTO": "off",
    "CARGO_TARGET_DIR": str(WORK / "notices"),
}
"""The notices don't depend on optimisation, which takes most of a build's time."""
MISSING = lacks("cargo") or lacks("dpkg-deb")

pytestmark = pytest.mark.skipif(bool(MISSING), reason=MISSING)


def test_both_files_have_the_notices_of_the_linked_code_only(tmp_path: Path) -> None:
    build = [DEPLOY / "package/build", tmp_path]
    subprocess.run(build, env=os.environ | QUICK_BUILD, check=True, timeout=BUILD_TIMEOUT_S)
    (package,), (archive,) = (tmp_path.glob(it) for it in ("*.deb", "*.tar.gz"))
    for listing in (["dpkg-deb", "--contents", package], ["tar", "-tf", archive]):
        names = subprocess.check_output(listing, text=True, timeout=START_TIMEOUT_S)
        noticed = set(re.findall(r"/notices/([\w-]+?)(?:-\d[^/]*)?/\w", names))
        assert noticed >= {"ring", "rustls", "blake2b_simd", "rust-std"}
        assert noticed & {"glibc", "musl"}
        # A build script's tool, a macro, a crate of the Python module, and one of our own.
        assert not noticed & {"cc", "serde_derive", "pyo3", "node", "ticketing-node"}


def collect_without_messages(folder: Path) -> subprocess.CompletedProcess[str]:
    command = [DEPLOY / "package/notices", "x86_64-unknown-linux-gnu", folder / "notices"]
    return subprocess.run(
        command, input="", capture_output=True, text=True, timeout=START_TIMEOUT_S
    )


def test_a_crate_whose_source_is_not_found_is_an_error(tmp_path: Path) -> None:
    done = collect_without_messages(tmp_path)
    assert (done.returncode, "source of ahash@" in done.stderr) == (2, True), done.stderr


def test_finding_no_crate_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "cargo").symlink_to("/bin/true")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    done = collect_without_messages(tmp_path)
    assert (done.returncode, "no crate" in done.stderr) == (2, True), done.stderr
