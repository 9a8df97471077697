"""Tests that the time for reading settings grows in line with their size."""

import resource
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.programs.servers import run, ticketingd

pytestmark = pytest.mark.slow

CHECK = ("--check", "--listen=127.0.0.1:0")


def assert_linear(work: Callable[[int], object], size: int) -> None:
    """Assert that ten times the size takes far less than a hundred times the CPU time."""

    def cpu_s(count: int) -> float:
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        work(count)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime

    assert cpu_s(size) < 25 * cpu_s(size // 10) + 0.1


@pytest.mark.parametrize("is_shared", [False, True])
def test_secrets_and_rules(program: list[str], is_shared: bool, tmp_path: Path) -> None:
    def check(count: int) -> None:
        numbers = range(count)
        files = {
            "secret-file": (f"team-{n} {0 if is_shared else n:020}\n" for n in numbers),
            "access-file": (f"team-{n} {0 if is_shared else n}/\n" for n in numbers),
            "admin-secret-file": (f"admin-{n} a{n:020}\n" for n in numbers),
        }
        for name, lines in files.items():
            (tmp_path / name).write_text("".join(lines))
        done = run(program, *CHECK, *(f"--{name}={name}" for name in files), cwd=tmp_path)
        assert done.returncode == 0, done.stderr

    assert_linear(check, 20_000)


@pytest.mark.parametrize("part", [" ", "\n", " #a", "$a"])
def test_a_malformed_variable(program: list[str], part: str) -> None:
    def check(size: int) -> None:
        text = f"/x{part * (size // len(part))}/x"
        assert run(program, *CHECK, TICKETING_SECRET_FILE=text).returncode == 2

    assert_linear(check, 100_000)


@pytest.mark.parametrize(
    "parts",
    [("=",), ("TICKETING_URL=\n", "TICKETING_NAME=\n"), ("TICKETING_URL=\\\n",)],
    ids=["signs", "repeated", "continued"],
)
def test_a_malformed_environment_file(parts: tuple[str, ...], tmp_path: Path) -> None:
    def check(size: int) -> None:
        file = tmp_path / "environment"
        file.write_text("".join(part * (size // len(part)) for part in parts))
        assert run(ticketingd(), "environment", "check", str(file)).returncode in (0, 2)

    assert_linear(check, 300_000)
