"""Tests that the check of ticketingd's layers can fail."""

from __future__ import annotations

from pathlib import Path

import pytest

from tools.lint.ticketingd_layers import problems


@pytest.mark.parametrize(
    ("file", "text", "problem"),
    [
        ("admin/calls.rs", "use crate::driver::core::Core;", "uses driver"),
        ("driver/mod.rs", "use crate::{settings::{a, b}, cli};", "uses cli"),
        ("settings/tls.rs", "let x = super::super::driver::memory::allowed();", "uses driver"),
        ("status.rs", "use super::metrics;", "uses metrics"),
        ("new.rs", "", "has no layer"),
        ("admin/calls.rs", "use crate::{settings::{a, status}, VERSION};", None),
        ("settings/tls.rs", "// crate::driver\nuse super::status;", None),
    ],
)
def test_only_lower_layers_pass(tmp_path: Path, file: str, text: str, problem: str | None) -> None:
    (tmp_path / file).parent.mkdir(exist_ok=True)
    (tmp_path / file).write_text(text)
    found = list(problems(tmp_path))
    assert (len(found) == 1 and problem in found[0]) if problem else not found
