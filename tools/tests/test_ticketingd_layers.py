"""Tests that the check of ticketingd's layers can fail."""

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
        ("driver/node/new.rs", "", "has no layer"),
        ("driver/clients/mod.rs", "use super::{os::socket, Server};", "uses Server"),
        ("driver/clients/mod.rs", "use super::*;", "uses *"),
        ("driver/clients/pace.rs", "use crate::{driver::{\n    os,\n    http,\n}};", "uses http"),
        ("driver/os/threads.rs", "use crate::driver::reloading::files;", "uses reloading"),
        ("driver/http/console.rs", "mod tests {\n}\nuse super::web::Web;", "uses web"),
        ("driver/node/peers/pair.rs", "use super::super::real_io::Event;", "uses real_io"),
        ("driver/http/console.rs", "mod tests {\n    use super::*;\n}", None),
        ("driver/node/peers/opening.rs", "use super::Peers;\nuse crate::driver::os;", None),
        ("admin/calls.rs", "use crate::{settings::{a, status}, VERSION};", None),
        ("settings/tls.rs", "// crate::driver\nuse super::status;", None),
    ],
)
def test_only_lower_layers_pass(tmp_path: Path, file: str, text: str, problem: str | None) -> None:
    (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / file).write_text(text)
    found = list(problems(tmp_path))
    assert (len(found) == 1 and problem in found[0]) if problem else not found
