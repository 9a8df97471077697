"""Generates the names, types and descriptions of the metrics for both servers."""

import json

from ticketing_spec.model import Metric, Spec

_PYTHON = '''"""The name, type, labels and description of each metric."""

from typing import Final, NamedTuple


class Definition(NamedTuple):
    name: str
    type: str
    labels: tuple[str, ...]
    about: str

'''
_RUST = """//! The name, type and description of each metric.

// ticketingd has no use for the metrics of a cluster.
#![allow(dead_code)]

pub struct Definition {
    pub name: &'static str,
    pub kind: &'static str,
    pub about: &'static str,
}
"""


def python(spec: Spec, header: str) -> str:
    lines = [f"# {header}", _PYTHON, "# fmt: off"]
    for it in spec.metrics:
        fields = f'"{it.name}", "{it.type}", {it.labels!r}, {_about(it)}'
        lines.append(f"{_name(it)}: Final = Definition({fields})")
    return "\n".join(lines) + "\n"


def rust(spec: Spec, header: str) -> str:
    lines = [f"// {header}", "", _RUST]
    for it in spec.metrics:
        fields = f'name: "{it.name}", kind: "{it.type}", about: {_about(it)}'
        lines += [
            "#[rustfmt::skip]",
            f"pub const {_name(it)}: Definition = Definition {{ {fields} }};",
        ]
    return "\n".join(lines) + "\n"


def _name(metric: Metric) -> str:
    return metric.name.removeprefix("ticketing_").upper()


def _about(metric: Metric) -> str:
    """Return the description as a string literal of either language."""
    return json.dumps(metric.about, ensure_ascii=False)
