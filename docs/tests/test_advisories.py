"""Checks that our dependency ranges exclude versions with known vulnerabilities.

The table is maintained by hand, so this test does not discover new advisories.
"""

import re
import tomllib
from itertools import chain
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
SERVER = "server/pyproject.toml"
ENGINE = "server/engine/python/Cargo.toml"
TICKETINGD = "server/engine/ticketingd/Cargo.toml"
RUST_CLIENT = "clients/rust/Cargo.toml"
ADVISORIES = [
    (SERVER, "h11", "0.15.0", "CVE-2025-43859"),
    (SERVER, "uvloop", "0.19.0", "CVE-2024-24806"),  # in the bundled libuv
    (SERVER, "grpcio", "1.67.1", "CVE-2024-11407"),
    (SERVER, "protobuf", "6.33.4", "CVE-2026-0994"),
    (ENGINE, "pyo3", "0.28.99", "RUSTSEC-2026-0176"),  # fixed in 0.29
    (TICKETINGD, "rustls", "0.23.45", "RUSTSEC-2026-0349"),
    (TICKETINGD, "rustls-webpki", "0.103.15", "RUSTSEC-2026-0382"),
    (RUST_CLIENT, "tokio", "1.44.1", "RUSTSEC-2025-0023"),
    (RUST_CLIENT, "tracing", "0.1.39", "RUSTSEC-2023-0078"),
    (RUST_CLIENT, "rustls", "0.23.45", "RUSTSEC-2026-0349"),
    (RUST_CLIENT, "rustls-webpki", "0.103.15", "RUSTSEC-2026-0382"),
]


def minimum_versions(manifest: Path) -> dict[str, str]:
    """Return the lowest allowed version of each dependency that declares one."""
    content = tomllib.loads(manifest.read_text(encoding="utf-8"))
    if manifest.name == "Cargo.toml":
        return {
            name: entry if isinstance(entry, str) else entry.get("version", "0")
            for name, entry in content["dependencies"].items()
        }
    project = content["project"]
    requirements = chain(project["dependencies"], *project["optional-dependencies"].values())
    return dict(re.findall(r"([\w-]+)>=([\d.]+)", " ".join(requirements)))


def numbers(version: str) -> list[int]:
    return [int(part) for part in version.split(".")]


@pytest.mark.parametrize(("manifest", "package", "last_bad", "advisory"), ADVISORIES)
def test_vulnerable_versions_are_excluded(
    manifest: str, package: str, last_bad: str, advisory: str
) -> None:
    minimum = minimum_versions(ROOT / manifest).get(package, "0")
    assert numbers(minimum) > numbers(last_bad), (
        f"{manifest} must require {package} newer than {last_bad} because of {advisory}"
    )
