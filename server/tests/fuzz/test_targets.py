"""Runs the fuzz targets on their seeds and on every input that has exposed a bug."""

from __future__ import annotations

import pytest
from ticketing_fuzz.__main__ import ALL_TARGETS, REGRESSIONS, regressions
from ticketing_fuzz.steps import pack, unpack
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


def test_every_regression_has_its_target() -> None:
    assert {path.name for path in REGRESSIONS.iterdir() if path.is_dir()} <= set(ALL_TARGETS)


def test_any_bytes_decode_to_a_list_of_steps() -> None:
    steps = [(1, b"one"), (200, b""), (3, bytes(300))]
    assert list(unpack(pack(*steps))) == steps
    assert list(unpack(b"\x07\xff\xffcut")) == [(7, b"cut")]
    assert list(unpack(b"\x07")) == [(7, b"")]
