"""These tests create objects of the Rust node."""

from tests.sim.rust_garbage import collect_rust_garbage  # noqa: F401
