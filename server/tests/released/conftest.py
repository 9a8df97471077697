"""These tests create objects of the Rust node."""

from __future__ import annotations

from tests.sim.rust_garbage import collect_rust_garbage  # noqa: F401
