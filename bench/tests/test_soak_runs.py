"""Tests that the list of soak tests has the expected entries, with unique names."""

import subprocess
import sys

from ticketing_conformance.adapters.languages import ROOT_DIR

from bench.soak.runs import long_runs


def test_long_runs_have_unique_names():
    names = [run.name for run in long_runs()]
    assert len(names) == len(set(names))
    assert {"kills-of-the-leader", "killed-at-random-moments", "rolling-restart"} <= set(names)
    assert {"mutants", "fuzz", "simulation"} <= set(names)


def test_the_module_of_a_run_exists_in_its_folder():
    for run in long_runs():
        if run.folder:
            module = ROOT_DIR / run.folder / run.command[2].replace(".", "/")
            assert (module / "__main__.py").is_file() or module.with_suffix(".py").is_file()


def test_an_unknown_run_is_refused_with_the_known_names():
    command = [sys.executable, "-m", "bench.soak.runs", "--only", "nonsense"]
    done = subprocess.run(command, capture_output=True, timeout=60, check=False)
    assert done.returncode == 2
    assert b"kills-of-the-leader" in done.stderr
