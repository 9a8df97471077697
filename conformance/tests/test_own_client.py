"""Follows "Test your own client" in the README, and makes the likely slips."""

import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from ticketing_conformance.adapters.languages import CLONE_DIR, HARNESS_DIR, load_languages
from ticketing_conformance.options import parse_arguments
from ticketing_conformance.time_scale import TIME_SCALE

from tools.testing.code_blocks import code_blocks

RECIPE = (HARNESS_DIR / "README.md").read_text("utf-8").partition("## Test your own client")[2]
ENTRY, COMMAND = (code.rstrip() for code in code_blocks(RECIPE)[:2])
HARNESS = f"{shlex.quote(sys.executable)} -m ticketing_conformance"


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "ticketing").symlink_to(CLONE_DIR)
    path = tmp_path / "my client"
    path.mkdir()
    (path / "adapters.toml").write_text(ENTRY)
    return path


def run(command, folder, **variables):
    environment = {k: v for k, v in os.environ.items() if not k.startswith("PYTEST_")}
    done = subprocess.run(
        ["sh", "-c", command],
        cwd=folder,
        env=environment | variables,
        capture_output=True,
        text=True,
        timeout=300 * TIME_SCALE,
        check=False,
    )
    return done.returncode, done.stdout + done.stderr


def run_python_client(folder, options, bug="", kind="--core"):
    mutate = ["-m", "tools.mutants.mutate", str(HARNESS_DIR / "mutants/client.toml"), bug]
    adapter = str(CLONE_DIR / "clients/python/adapter/main.py")
    (folder / "adapters.toml").write_text(
        f"[mine]\ncommand = {json.dumps([sys.executable, *(mutate if bug else []), adapter])}\n"
        f"features = {json.dumps(sorted(load_languages()['python'].features))}\n"
        f"environment.PYTHONPATH = {json.dumps(str(CLONE_DIR))}\n"
    )
    return run(f"{HARNESS} {kind} --adapters adapters.toml --report report -n0 {options}", folder)


def test_the_documented_command_fails_an_adapter_that_supports_nothing(folder):
    shutil.copy(Path(__file__).with_name("fake_adapter.py"), folder / "adapter.php")
    (folder / "php").write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} "$1" nothing\n')
    (folder / "php").chmod(0o755)
    path = f"{folder}{os.pathsep}{os.environ['PATH']}"
    # These cases start no real server, so the run is short.
    harness = folder.with_name("harness")
    shutil.copytree(HARNESS_DIR / "cases/hostile", harness / "cases/hostile")
    code, output = run(f"{COMMAND} -n0", folder, PATH=path, TICKETING_CONFORMANCE_DIR=str(harness))
    assert code == 1
    assert "FAILED: php-sync: REQ-CONN-PROOF was not tested: hostile/bad-proof" in output
    assert "the adapter doesn't support `open" in output
    assert "Core rules: FAILED" in output
    report = json.loads((harness / "report/report.json").read_text())
    assert {result["outcome"] for result in report["results"]} == {"skipped"}


@pytest.mark.parametrize("options", ["--case behaviour/margin", "-k margin"])
def test_a_filtered_run_gives_no_verdict(folder, options):
    code, output = run_python_client(folder, options)
    assert code == 0, output
    assert "Core rules: NO VERDICT" in output


def test_a_client_from_elsewhere_is_compared_with_the_golden_bytes(folder):
    code, output = run_python_client(folder, "--case identity/single-key", kind="")
    assert code == 0, output
    assert "PASSED: mine sent the spec's golden bytes in the 1 scenario that it ran" in output


def test_a_core_failure_quotes_its_rule_and_ignores_expectations(folder):
    (folder / "expectations").mkdir()
    (folder / "expectations/mine.txt").write_text("fail behaviour/counts-*: it is known")
    cases = "--case behaviour/margin --case 'behaviour/counts-from-sending[late=1500]'"
    code, output = run_python_client(folder, cases, bug="expiry-from-receipt")
    assert code == 1
    assert "2 passed, 2 failed" in output
    assert "about: A grant that is read late" in output
    assert "REQ-TICKET-EXPIRY: `expires_at` is" in output
    assert f"--adapters '{folder}/adapters.toml' --core --only mine --case" in output
    assert f"Report: {folder}/report/index.html" in output
    assert 'class="failed"><code>REQ-TICKET-EXPIRY' in (folder / "report/index.html").read_text()


@pytest.mark.parametrize(
    ("options", "entry", "message"),
    [
        ("", ENTRY, "--core needs --adapters"),
        ("--adapters conformance/adapters.toml", ENTRY, "must be absolute"),
        ("--adapters {}/adapters.toml", ENTRY, "a path with spaces needs quotes"),
        ("--only python --report '{}/adapters.toml'", ENTRY, "must be a folder"),
        ("--adapters '{}' --only python", ENTRY, "--only must be one of php"),
        ("--adapters '{}'", "", "lists no client"),
        ("--adapters '{}'", "<?php", "is not a TOML file"),
        ("--adapters '{}'", ENTRY.removeprefix("[php]"), "such as [php]"),
        ("--adapters '{}'", ENTRY.replace("command", "comand"), "lacks ['command']"),
        ("--adapters '{}'", f"{ENTRY}\nenvironment.DEBUG = 1", "a table of strings"),
    ],
)
def test_a_usage_error_names_its_cause(folder, options, entry, message, capsys, monkeypatch):
    (folder / "adapters.toml").write_text(entry)
    monkeypatch.chdir(CLONE_DIR)
    with pytest.raises(SystemExit):
        parse_arguments(["--core", *shlex.split(options.format(folder))])
    assert message in capsys.readouterr().err


@pytest.mark.parametrize("has_adapters", [True, False])
def test_files_beside_the_report_survive_and_outdated_pages_do_not(folder, has_adapters):
    case = "--case 'behaviour/counts-from-sending[late=1500]'"
    report = folder / "report"
    run_python_client(folder, case, bug="expiry-from-receipt")
    assert [*report.glob("failure-*.html")]
    (report / "notes").mkdir()
    mine = [report / "failure-modes.html", report / "notes/index.html"]
    for file in mine:
        file.write_text("mine")
    if has_adapters:
        code, output = run_python_client(folder, case)
    else:
        code, output = run(f"{HARNESS} --only python --report report -n0 {case}", folder)
    assert code == 0, output
    assert [file.read_text() for file in mine] == ["mine", "mine"]
    assert [*report.glob("failure-*.html")] == mine[:1]


@pytest.mark.parametrize("name", ["report.json", "report.md", "junit.xml", "index.html"])
def test_the_report_overwrites_no_file_of_another_program(folder, name, capsys):
    (folder / name).write_text("mine")
    with pytest.raises(SystemExit):
        parse_arguments([f"--report={folder}"])
    assert f"would overwrite {folder / name}" in capsys.readouterr().err


def test_an_adapter_that_does_not_start_fails_the_run(folder):
    code, output = run(f"{HARNESS} --adapters adapters.toml", folder)
    assert code == 1
    assert "no adapter started" in output


def test_the_error_for_a_folder_without_cases_suggests_the_adapters_option(folder):
    code, output = run(HARNESS, folder, TICKETING_CONFORMANCE_DIR=str(folder))
    assert code == 2
    assert "unset it and use --adapters" in output


@pytest.mark.parametrize("projects", [["conformance"], ["spec"], ["spec", "conformance"]])
def test_an_installed_copy_says_that_it_needs_the_clone(folder, projects):
    packages = folder / "venv/lib/python/site-packages"
    for project in projects:
        shutil.copytree(CLONE_DIR / project / "src", packages, dirs_exist_ok=True)
    code, output = run(HARNESS, folder, PYTHONPATH=str(packages))
    assert code == 2, output
    assert output.startswith("The harness reads its cases and the spec from a clone")
