"""Runs the harness end to end, using fake adapters and a small folder of test cases.

The tests deliberately break each rule that the harness enforces, and check that the run fails.
"""

import json
import os
import re
import subprocess
import sys
import xml.etree.ElementTree as ElementTree
from pathlib import Path

import pytest
from ticketing_conformance.streams import the_spec
from ticketing_conformance.time_scale import TIME_SCALE

FAKE = Path(__file__).with_name("fake_adapter.py")
PASSES = "case passes\n  about It passes\n  req REQ-ALIVE-ECHO\n  ping -> ok echo=5\n"
SECONDS = 300 * TIME_SCALE


class Folder:
    """A test folder for the harness, with the same layout as conformance/."""

    def __init__(self, path):
        self.path = path
        (path / "cases" / "behaviour").mkdir(parents=True)
        (path / "expectations").mkdir()
        (path / "adapters.toml").write_text("")
        self.language("fake")

    def language(self, name, mode="good", probe="{python}", program=FAKE):
        with (self.path / "adapters.toml").open("a") as entries:
            entries.write(
                f'[{name}]\nlanguage = "Fake {name}"\nruns_on = "any"\n'
                f'probe = ["{probe}", "--version"]\n'
                f'command = ["{{python}}", "{program}", "{mode}"]\nfeatures = ["sync"]\n'
                f'environment = {{ DIGEST = "{the_spec().digest}" }}\nhint = "install {name}"\n'
            )

    def cases(self, text):
        (self.path / "cases" / "behaviour" / "some.case").write_text(text)

    def expect(self, text, name="fake"):
        (self.path / "expectations" / f"{name}.txt").write_text(text)

    def run(self, *options):
        command = [sys.executable, "-m", "ticketing_conformance", "--suite", "behaviour"]
        environment = {**os.environ, "TICKETING_CONFORMANCE_DIR": str(self.path)}
        # Remove pytest-xdist's environment variables, so that the nested pytest run doesn't mistake
        # itself for an xdist worker.
        environment = {k: v for k, v in environment.items() if not k.startswith("PYTEST_XDIST")}
        # In the shared folder, it would delete the files of earlier runs, which can take minutes.
        environment["PYTEST_DEBUG_TEMPROOT"] = str(self.path)
        done = subprocess.run(
            [*command, *options],
            env=environment,
            capture_output=True,
            text=True,
            timeout=SECONDS,
            check=False,
        )
        return done.returncode, done.stdout + done.stderr

    def report(self):
        return json.loads((self.path / "report" / "report.json").read_text())


@pytest.fixture
def folder(tmp_path):
    return Folder(tmp_path)


def last_line(output):
    return output.strip().splitlines()[-1]


RULES = """
case unlisted-failure
  about x
  release ticket=t
case listed-failure
  about x
  release ticket=t
case listed-pass
  about x
  ping
case undeclared-skip
  about x
  needs fork
  ping
case declared-skip
  about x
  needs fork
  ping
case listed-skip-that-passes
  about x
  ping
case listed-crash
  about x
  hand_over ticket=t -> any
case listed-time-out
  about x
  timeout 1
  sleep {1100*scale}
  ping
case answer-of-fail
  about x
  extend ticket=t -> any
case passes
  about It passes
  req REQ-ALIVE-ECHO
  ping -> ok echo=5
"""
EXPECTATIONS = """
fail behaviour/listed-failure:*: everything is lost here
fail behaviour/listed-pass:*: it failed once
skip behaviour/declared-skip:sync: there is no fork
skip behaviour/listed-skip-that-passes:sync: there was no ping
fail behaviour/listed-crash:*: nobody can hand over
fail behaviour/listed-time-out:*: it is slow
fail behaviour/gone*: there was such a case
"""


@pytest.fixture(scope="module")
def rules(tmp_path_factory):
    """A harness run that deliberately breaks every rule about expectations files.

    The run uses two workers.
    """
    folder = Folder(tmp_path_factory.mktemp("rules"))
    folder.cases(RULES)
    folder.expect(EXPECTATIONS)
    folder.expect("", "cobol")
    code, output = folder.run("-n2")
    return folder, code, output


@pytest.mark.parametrize(
    ("case", "outcome", "reason"),
    [
        ("unlisted-failure", "failed", "got err kind='lost'"),
        ("listed-failure", "passed", "everything is lost here"),
        ("listed-crash", "failed", "the adapter ended during hand_over"),
        ("listed-time-out", "failed", "took longer than"),
        ("listed-pass", "failed", "remove the line"),
        ("undeclared-skip", "failed", "without an entry"),
        ("declared-skip", "skipped", "there is no fork"),
        ("listed-skip-that-passes", "failed", "remove the line"),
        ("answer-of-fail", "failed", "oops"),
        ("passes", "passed", ""),
    ],
)
def test_outcomes_take_the_expectations_file_into_account(rules, case, outcome, reason):
    (result,) = (r for r in rules[0].report()["results"] if r["id"] == f"behaviour/{case}")
    assert result["outcome"] == outcome
    assert reason in result["reason"]


def test_stale_expectations_and_unknown_clients_count_as_failures(rules):
    _, code, output = rules
    assert code == 1
    assert "stale: no case matches behaviour/gone*" in output
    assert "adapters.toml has no client cobol" in output
    assert "\nFake fake      7 FAILED\n" in output
    assert "\nFAILED: 7 cases failed with Fake fake: 7 in behaviour.\n" in output
    assert "0 of 10 checks done; running behaviour\n" in output
    assert last_line(output) == "2 passed, 9 failed, 1 skipped"


def test_the_report_is_written_as_html_junit_json_and_markdown(rules):
    report = rules[0].path / "report"
    page = (report / "failure-behaviour_unlisted-failure-fake-sync.html").read_text()
    assert "--only fake --case &quot;behaviour/unlisted-failure&quot;" in page
    suites = ElementTree.parse(report / "junit.xml").getroot()
    assert [suite.get("failures") for suite in suites] == ["7", "2"]
    assert rules[0].report()["requirements"]["REQ-ALIVE-ECHO"] == ["behaviour/passes"]
    assert "failure-behaviour_unlisted-failure-fake-sync.html" in (
        (report / "index.html").read_text()
    )
    assert "`behaviour/unlisted-failure`" in (report / "report.md").read_text()


def test_the_report_names_its_commit_and_date(rules):
    written = rules[0].report()
    assert (written["commit"] != "unknown") == (FAKE.parents[2] / ".git").exists()
    assert re.fullmatch(r"\d{4}-\d\d-\d\d \d\d:\d\d UTC", written["date"])
    for name in ("index.html", "report.md"):
        text = (rules[0].path / "report" / name).read_text()
        assert f"Ticketing commit: {written['commit']}. Date: {written['date']}." in text


def test_a_passing_run_exits_with_0(folder):
    folder.cases(PASSES)
    code, output = folder.run("-n0")
    assert code == 0, output
    assert "\nPASSED: 1 check passed and none failed, in behaviour.\n" in output
    assert "sample" not in output
    assert last_line(output) == "1 passed, 0 failed, 0 skipped"


@pytest.mark.parametrize(
    "options", ["--case=behaviour/passes", "-n0 --share=2/2", "-n0 -k passes", "-n2 -k passes"]
)
def test_a_filtered_run_is_called_a_sample(folder, options):
    folder.cases(PASSES + "case other\n  about x\n  ping\n")
    _, output = folder.run(*options.split())
    assert "This is a sample: the options chose 1 of 2 checks." in output


@pytest.mark.parametrize(
    ("signal", "workers", "verdict"),
    [
        ("SIGINT", "-n0", "INCOMPLETE: Only 1 of 2 checks finished."),
        ("SIGKILL", "-n1", "FAILED: The run had 1 error outside its checks."),
    ],
)
def test_a_run_that_loses_a_check_does_not_pass(folder, signal, workers, verdict):
    folder.cases(PASSES)
    folder.language("signals", signal)
    code, output = folder.run(workers)
    assert code == 1, output
    assert f"\n{verdict}\n" in output


def test_a_server_does_not_inherit_ticketing_variables(folder, monkeypatch):
    monkeypatch.setenv("TICKETING_KEEPALIVE", "no duration")
    folder.cases("case starts\n  about x\n  server start\n  server empty\n")
    code, output = folder.run("-n0")
    assert code == 0, output


MUTANT = """
[[mutant]]
id = "m"
about = "ping doesn't work"
module = "fake.adapter"
find = 'answer = "ok echo=5"'
replace = '{bug}'
case = "behaviour/passes"
api = "sync"
req = "REQ-ALIVE-ECHO"
"""


@pytest.mark.parametrize(
    ("bug", "summary"),
    [
        pytest.param('answer = "ok echo=6"', "1 caught, 0 faults", id="wrong-answer"),
        pytest.param("os._exit(7)", "0 caught, 1 faults", id="crash"),
        pytest.param("continue", "0 caught, 1 faults", id="no-answer"),
    ],
)
def test_a_mutant_is_caught_only_if_a_check_fails(folder, monkeypatch, bug, summary):
    # Bugs can only be injected into packages, so copy the fake adapter into one.
    package = folder.path / "fake"
    package.mkdir()
    (package / "__init__.py").touch()
    (package / "adapter.py").write_text(FAKE.read_text())
    monkeypatch.setenv("PYTHONPATH", str(folder.path), prepend=os.pathsep)
    program = folder.path / "main.py"
    program.write_text("import fake.adapter\n")
    folder.language("python", program=program)
    folder.cases(PASSES.replace("  ping", "  timeout 5\n  ping"))
    (folder.path / "mutants").mkdir()
    (folder.path / "mutants" / "client.toml").write_text(MUTANT.format(bug=bug))
    _, output = folder.run("--mutants")
    assert summary in last_line(output), output


def test_a_missing_toolchain_is_reported_and_fails_with_require_all(folder):
    folder.cases(PASSES)
    folder.language("cobol", probe="/no/such/compiler")
    code, output = folder.run("-n0")
    assert code == 0, output
    assert "NOT TESTED: Fake cobol: /no/such/compiler" in output
    assert "install cobol" in output
    assert "\nPASSED WITH GAPS: " in output
    assert last_line(output) == "1 passed, 0 failed, 1 skipped"
    code, output = folder.run("-n0", "--require-all")
    assert code == 1
    assert "NOT TESTED: Fake cobol, because its toolchain is missing." in output
    assert last_line(output) == "1 passed, 1 failed, 0 skipped"


def test_a_run_with_only_skips_fails(folder):
    folder.cases("case forks\n  about x\n  needs fork\n  ping\n")
    folder.expect("skip behaviour/forks:sync: there is no fork")
    code, output = folder.run("-n0")
    assert (code, last_line(output)) == (1, "0 passed, 0 failed, 1 skipped")


def test_each_faulty_adapter_fails_with_its_cause(folder):
    folder.cases(PASSES)
    for mode in ("digest", "features", "probe", "leak", "dead"):
        folder.language(mode, mode)
    code, output = folder.run("-n0")
    assert code == 1
    assert "built from spec 0000000000000000" in output
    assert "it also has fork" in output
    assert "an unknown verb must be unsupported" in output
    assert "threads=1" in output
    assert "last words" in output
    assert last_line(output) == "1 passed, 5 failed, 0 skipped"


def test_a_nonzero_exit_code_of_an_adapter_fails_the_run(folder):
    folder.cases(PASSES)
    folder.language("exit", "exit")
    code, output = folder.run("-n0", "--only", "exit")
    assert code == 1
    assert "exited with code 3 after EOF" in output


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("case x\n  about x\n  ping\n  end\n", "some.case:4"),
        ("case x\n  about x\n  req REQ-NOT-THERE\n  ping\n", "no requirement REQ-NOT-THERE"),
    ],
)
def test_a_case_that_can_not_be_read_stops_the_run(folder, text, why):
    folder.cases(text)
    code, output = folder.run("-n0")
    assert code == 2
    assert why in output


def test_a_broken_client_is_reported_if_no_case_can_run(folder, monkeypatch):
    monkeypatch.setenv("TICKETING_CONFORMANCE_DIGEST", "another")
    folder.cases(PASSES)
    code, output = folder.run("--case", "behaviour/passes")
    assert code == 2
    assert "fake: the fake client was built from spec" in output


def test_filters_select_cases_and_refuse_unknown_names(folder):
    folder.cases(PASSES + "case fails\n  about x\n  release ticket=t\n")
    for pattern in ("behaviour/passes", "behaviour/pas*"):
        code, output = folder.run("--case", pattern)
        assert (code, last_line(output)) == (0, "1 passed, 0 failed, 0 skipped")
    code, output = folder.run("--case", "behaviour/nothing")
    assert code == 2
    assert "no case is called behaviour/nothing" in output
    code, output = folder.run("--only", "cobol")
    assert code == 2
    assert "--only must be one of fake" in output


def test_no_build_skips_the_build(folder):
    folder.cases(PASSES)
    with (folder.path / "adapters.toml").open("a") as entries:
        entries.write('build = [["false"]]\n')
    _, output = folder.run("-n0")
    assert "the build failed" in output
    assert "\nFAILED: Fake fake could not be built or started.\n" in output
    assert folder.run("-n0", "--no-build")[0] == 0


def test_version_3_cases_are_skipped_with_the_daemon_option(folder):
    folder.cases(PASSES + "case old\n  about x\n  server start listen_v3=127.0.0.1:0\n")
    cases = ("--suite=server", "-k", "some.case or test_v3_sharing")
    code, output = folder.run("-n0", "--daemon=false", *cases)
    assert code == 0, output
    skipped = [one for one in folder.report()["results"] if one["outcome"] == "skipped"]
    assert {one["suite"] for one in skipped} == {"behaviour", "server"}
    assert all("protocol version 3" in one["reason"] for one in skipped)
