"""Tests that every subcommand works with a secret that is restricted to a prefix."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from shell import finish
from ticketing_server.testing import ServerThread
from waiting import assert_empty

SECRET = "the-secret-of-the-blue-team"
BENCH = ("bench", "--duration", "100ms", "--callers", "2")


@contextmanager
def restricted(folder: Path, prefix: str) -> Iterator[str]:
    """Yield the URL of a server on which `SECRET` may use only keys with this prefix."""
    secrets, access = folder / "secrets", folder / "access"
    secrets.write_text(f"blue {SECRET}\n")
    access.write_text(f"blue:exact {prefix}\n", encoding="utf-8")
    with ServerThread(secret_file=str(secrets), access_file=str(access)) as server:
        yield server.url
        assert_empty(server)


def output(url: str, *words: str) -> str:
    done = finish(url, *words, TICKETING_SECRET=SECRET)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_commands_work_on_keys_within_the_secrets_prefix(tmp_path: Path) -> None:
    with restricted(tmp_path, "billing/") as url:
        assert "responded" in output(url, "ping")
        assert output(url, "run", "billing/a", "billing/b", "--", "echo", "held") == "held\n"
        reference = output(url, "acquire", "billing/a")
        assert "1 holder" in output(url, "inspect", "billing/a")
        output(url, "extend", reference)
        output(url, "release", reference)


@pytest.mark.parametrize("prefix", ["billing/", "müller %20/", "%C3/"])
def test_check_and_bench_find_the_prefix(tmp_path: Path, prefix: str) -> None:
    with restricted(tmp_path, prefix) as url:
        assert json.loads(output(url, *BENCH, "--json"))["pairs"] > 0
        found = json.loads(output(url, "check", "--json"))
    assert found["key"].startswith(f"{prefix}ticketing-check/")
    assert found["addresses"][0]["paused_ms"] == 0


@pytest.mark.parametrize("words", [("check",), BENCH])
def test_a_prefix_that_the_server_truncates_needs_the_prefix_option(
    tmp_path: Path, words: tuple[str, ...]
) -> None:
    prefix = "p" * 111 + "/"
    with restricted(tmp_path, prefix) as url:
        done = finish(url, *words, TICKETING_SECRET=SECRET)
        assert (done.returncode, "--prefix" in done.stderr) == (77, True)
        output(url, *words, "--prefix", prefix)
        assert finish(url, *words, "--prefix", "other/", TICKETING_SECRET=SECRET).returncode == 77
        assert finish(url, *words, "--prefix", f"{prefix}x").returncode == 64
