"""Runs the fuzz targets on their seeds and on every input that has exposed a bug."""

from pathlib import Path

import pytest
from ticketing_fuzz.__main__ import ALL_TARGETS, REGRESSIONS, regressions
from ticketing_fuzz.rust import RUST_TARGETS
from ticketing_fuzz.steps import pack, spec_frames, unpack
from ticketing_fuzz.targets import TARGETS

SHARE = 5
"""The sampling interval: these tests use only every fifth seed input.

A real fuzzing run uses them all.
"""


@pytest.mark.parametrize("name", TARGETS)
def test_every_target_passes_its_known_inputs(name: str) -> None:
    target = TARGETS[name]
    seeds = list(target.seeds())
    assert len(seeds) > 5
    for data in [*seeds[::SHARE], *regressions(target)]:
        target.run(data)


@pytest.mark.parametrize("version", [3, 4, 5])
def test_every_version_has_client_frames_for_seeds(version: int) -> None:
    assert len(spec_frames(version, "client")) > 100


def test_the_rust_client_has_seeds_from_versions_4_and_5(tmp_path: Path) -> None:
    (crate,) = {target.crate for target in RUST_TARGETS.values() if target.crate.group == "rust"}
    crate.write_seeds(tmp_path)
    for version in (4, 5):
        assert len(list(tmp_path.glob(f"server_stream/v{version}-*"))) > 100


def test_every_regression_has_its_target() -> None:
    assert {path.name for path in REGRESSIONS.iterdir() if path.is_dir()} <= set(ALL_TARGETS)


def test_any_bytes_decode_to_a_list_of_steps() -> None:
    steps = [(1, b"one"), (200, b""), (3, bytes(300))]
    assert list(unpack(pack(*steps))) == steps
    assert list(unpack(b"\x07\xff\xffcut")) == [(7, b"cut")]
    assert list(unpack(b"\x07")) == [(7, b"")]
