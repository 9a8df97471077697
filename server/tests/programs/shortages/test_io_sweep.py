"""Tests that the sweep notices a server that handles a failed call badly."""

import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tests.programs.io_sweep import rules, trial
from tests.programs.io_sweep.cases import Case, Recording, record
from tests.programs.io_sweep.life import STEPS, Broken, Programs
from tests.programs.io_sweep.tracer import Call, why_unavailable
from tests.programs.marks import starts_both
from tests.programs.servers import PYTHON

pytestmark = [pytest.mark.slow, starts_both]

FAILED_SYNC = Case.parse("ticketing-server/grant/sync/wal-N/2/EIO/once")
WITH_A_BUG = """
import os, runpy, shutil
def sync(fd, real=os.fdatasync):
    try:
        real(fd)
    except OSError as error:
        folder = os.path.dirname(os.readlink(f"/proc/self/fd/{fd}"))
        say = lambda text: print(text, flush=True)
        BUG
os.fdatasync = sync
runpy.run_module("ticketing_server", run_name="__main__")
"""


@pytest.fixture(scope="module")
def grant(program: list[str], tmp_path_factory: pytest.TempPathFactory) -> Recording:
    if reason := why_unavailable():
        pytest.skip(reason)
    programs = Programs(PYTHON, program)
    *_, last = record(programs, STEPS[:2], tmp_path_factory.mktemp("life"))
    return last


@pytest.mark.parametrize(
    ("bug", "problem"),
    [
        ("raise", ""),
        ("real(fd)", "it uses the log after a failed write or sync"),
        ("os._exit(5)", "it exited with 5, but doesn't name the cause"),
        ("say(error); os._exit(4)", "it has exited with 4"),
        ("say('the disk is full'); raise", "it says 'disk is full'"),
        ("say('this is a bug'); raise", "it says 'this is a bug'"),
        ("say(error); shutil.rmtree(folder); os._exit(5)", "a confirmed grant is lost"),
    ],
)
def test_a_bug_is_noticed(bug: str, problem: str, grant: Recording, tmp_path: Path) -> None:
    command = [sys.executable, "-c", WITH_A_BUG.replace("BUG", bug)]
    recording = replace(grant, programs=replace(grant.programs, node=command))
    result = trial.run(FAILED_SYNC, recording, tmp_path / "case")
    assert result.has_fired
    assert result.problem.partition(":")[0] == problem, result.details


def test_a_fault_that_never_fires_does_not_count(grant: Recording, tmp_path: Path) -> None:
    result = trial.run(replace(FAILED_SYNC, number=999), grant, tmp_path / "case")
    assert (result.has_fired, result.problem) == (False, "")


def test_nothing_may_rely_on_a_failed_sync() -> None:
    data, file = Path("/data"), Path("/data/snapshot.tmp")
    failed, renamed = Call(1, "fdatasync", file, "(INJECTED)"), Call(1, "renameat", file, "")
    rules.check_calls([failed, Call(1, "openat", file, "O_CREAT|O_TRUNC"), renamed], data)
    with pytest.raises(Broken, match="puts a file to use"):
        rules.check_calls([failed, renamed], data)
    failed, deleted = Call(1, "fsync", data, "(INJECTED)"), Call(2, "unlinkat", data / "wal-1", "")
    rules.check_calls([failed, Call(1, "fsync", data, ""), deleted], data)
    with pytest.raises(Broken, match="deletes log"):
        rules.check_calls([failed, deleted], data)
