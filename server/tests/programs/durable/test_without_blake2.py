"""Tests the Python server and its offline commands on a Python that restricts or lacks BLAKE2."""

import sys
from pathlib import Path

import pytest
from ticketing_server.protocol import constants_gen as c

from tests.programs.admin.stored import BACKUP, NODE_SECRET, files
from tests.programs.durable_servers import answer, durable
from tests.programs.marks import only_python
from tests.programs.servers import Server, node_settings, run

pytestmark = only_python("ticketingd brings its own BLAKE2.")

RESTRICTED = """
def blake2b(*data, usedforsecurity=True, real=hashlib.blake2b, **options):
    if usedforsecurity:
        raise ValueError("disabled for FIPS")
    return real(*data, **options)
hashlib.blake2b = blake2b
"""
UNUSABLE = {
    "blocked": "hashlib.blake2b = lambda *data, **options: hashlib.new('blocked')",
    "without digest_size": "hashlib.blake2b = hashlib.sha512",
    "missing": "del hashlib.blake2b",
}
CAUSE = "needs the hash function BLAKE2b, which this Python lacks or blocks, as in FIPS mode ("
ADVICE = "). Use another Python, or ticketingd\n"
each_unusable = pytest.mark.parametrize("change", UNUSABLE.values(), ids=list(UNUSABLE))


def python(change: str, module: str = "ticketing_server") -> list[str]:
    """Return the command that runs a module after a change to hashlib."""
    start = f"runpy.run_module({module!r}, run_name='__main__')"
    return [sys.executable, "-c", f"import hashlib, runpy\n{change}\n{start}"]


def test_blake2_for_purposes_other_than_security_is_enough(tmp_path: Path) -> None:
    with durable(python(RESTRICTED), tmp_path) as server:
        assert answer(server, b"key") == c.REPLY_GRANTED
    admin = python(RESTRICTED, "ticketing_server.admin")
    done = run(admin, "grow", "--slots=3", "--slot=0", f"--data-dir={tmp_path}")
    assert done.returncode == 0, done.stderr


@each_unusable
def test_memory_mode_needs_no_blake2(change: str) -> None:
    with Server(python(change), max_memory="512MiB") as server:
        assert answer(server, b"key") == c.REPLY_GRANTED


@each_unusable
def test_a_data_directory_is_refused_at_the_start(change: str, tmp_path: Path) -> None:
    node = node_settings(tmp_path)[0]
    of_node = [f"--{name.replace('_', '-')}={value}" for name, value in node.items()]
    alone = [f"--data-dir={tmp_path}/data", "--listen=127.0.0.1:0"]
    for words, variables in (([*alone, "--check"], {}), (alone, {}), (of_node, NODE_SECRET)):
        done = run(python(change), *words, "--http-listen=off", **variables)
        assert done.returncode == 2, done.stdout + done.stderr
        assert f"ticketing-server: --data-dir {CAUSE}" in done.stderr
        assert done.stderr.endswith(ADVICE)
    assert not list(tmp_path.iterdir())


@each_unusable
def test_only_the_commands_that_replay_a_log_are_refused(
    program: list[str], change: str, tmp_path: Path
) -> None:
    with durable(program, data := tmp_path / "data") as server:
        answer(server, b"key")
    admin, before = python(change, "ticketing_server.admin"), files(data)
    for words in (["recover", "--restart-grace=1s", "--yes"], ["grow", "--slots=3", "--slot=0"]):
        done = run(admin, *words, f"--data-dir={data}")
        assert done.returncode == 2, done.stderr
        assert done.stderr.startswith(f"ticketing-admin: this command {CAUSE}")
        assert done.stderr.endswith(ADVICE)
    assert files(data) == before
    for words in (["set-aside", "--yes"], ["restore", f"--snapshot={BACKUP}"]):
        done = run(admin, *words, f"--data-dir={data}")
        assert done.returncode == 0, done.stderr
