"""Tests how mutants (deliberate bugs) are injected.

Also checks that each mutant can still be applied to the source code, and that it specifies a test
case to catch it.
"""

import os
import shutil
import subprocess
import sys
from dataclasses import replace

import pytest
from ticketing_conformance.__main__ import parse_arguments
from ticketing_conformance.adapters.languages import CLONE_DIR, load_languages
from ticketing_conformance.core_verdict import NEEDED_FEATURES
from ticketing_conformance.requirements import spec_requirements
from ticketing_conformance.results import NO_VERDICT, Result
from ticketing_conformance.streams import the_spec
from ticketing_conformance.suites.catalogue import all_tests

from server.sim.ticketing_sim.seeding import STALE_EXIT, Stale, module_file
from tools.mutants import server_suite as server_mutants
from tools.mutants.mutate import Mutant, check, load_mutants
from tools.mutants.proof import LANGUAGE, SUITE_SIDE, Proof, all_mutants, choose, reason_of

MUTANTS_MIN = 40
EXPIRY_MUTANTS = {
    "acquire": {"expiry-from-receipt", "no-margin", "late-grant-handed-out"},
    "extend": {"extend-from-receipt", "extend-without-margin", "expiry-moved-before-the-reply"},
    "renewal": {"renewal-from-receipt", "renewal-without-margin", "renewal-counts-when-sent"},
    "reconnect": {
        "check-from-receipt",
        "check-without-margin",
        "check-counts-when-sent",
        "check-restarts-the-lease",
    },
    "adoption": {"adoption-from-receipt", "adoption-without-margin"},
}
ENTRY = """
[[mutant]]
id = "{id}"
about = "the greeting is rude"
module = "{module}"
find = "{find}"
replace = "{replace}"
case = "behaviour/some"
req = "REQ-ALIVE-ECHO"
"""
PROGRAM = "import polite.words\nprint(polite.words.GREETING)\n"


def mutant(**changes):
    fields = {
        "id": "m",
        "about": "a bug",
        "module": "polite.words",
        "find": "good",
        "replace": "bad",
        "case": "behaviour/some",
        "req": "REQ-ALIVE-ECHO",
    }
    return Mutant(**(fields | changes))


@pytest.fixture
def polite(tmp_path):
    """A package that defines a greeting, and a program that prints it."""
    package = tmp_path / "polite"
    package.mkdir()
    # The package imports its own submodule, as real packages do.
    (package / "__init__.py").write_text("from polite import words\n")
    (package / "words.py").write_text('GREETING = "good morning"\n')
    (tmp_path / "program.py").write_text(PROGRAM)
    return tmp_path


def run(folder, entry, *words):
    (folder / "list.toml").write_text(entry)
    return subprocess.run(
        [sys.executable, "-m", "tools.mutants.mutate", "list.toml", *words],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(CLONE_DIR)},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def entry(**changes):
    fields = {"id": "rude", "module": "polite.words", "find": "good", "replace": "bad"}
    return ENTRY.format(**(fields | changes))


def test_a_text_is_replaced_once():
    assert mutant().patch.apply("a good day") == "a bad day"


@pytest.mark.parametrize("source", ["a day", "a good, good day"])
def test_a_patch_is_stale_unless_its_text_occurs_exactly_once(source):
    with pytest.raises(Stale, match=r"exactly once .*: 'good'"):
        mutant().patch.apply(source)


def test_a_program_runs_with_the_bug(polite):
    done = run(polite, entry(), "rude", "program.py")
    assert (done.stdout, done.returncode) == ("bad morning\n", 0)
    assert (polite / "polite" / "words.py").read_text() == 'GREETING = "good morning"\n'


def test_a_module_runs_with_the_bug(polite):
    done = run(polite, entry(), "rude", "-m", "program")
    assert (done.stdout, done.returncode) == ("bad morning\n", 0)


def test_a_stale_mutant_does_not_start(polite):
    done = run(polite, entry(find="evening"), "rude", "program.py")
    assert (done.stdout, done.returncode) == ("", STALE_EXIT)
    assert "mutant rude" in done.stderr
    assert "evening" in done.stderr


def test_an_unknown_mutant_does_not_start(polite):
    done = run(polite, entry(), "kind", "program.py")
    assert done.returncode == 2
    assert "no mutant kind" in done.stderr


@pytest.mark.parametrize(
    "text", [entry() + entry(), entry(replace="good")], ids=["doubled", "changes nothing"]
)
def test_an_invalid_list_of_mutants_is_refused(tmp_path, text):
    path = tmp_path / "list.toml"
    path.write_text(text)
    with pytest.raises(ValueError, match=r"list\.toml"):
        load_mutants(path)


def test_a_module_is_found_without_importing_its_package():
    assert module_file("ticketing._core.core").name == "core.py"
    assert module_file("ticketing._core").name == "__init__.py"
    with pytest.raises(Stale):
        module_file("ticketing.nothing")


@pytest.mark.parametrize(
    ("outcome", "breaks", "reason"),
    [
        ("passed", "", ""),
        ("failed", "", "no answer came"),
        ("broken", "no answer", "no answer came"),
    ],
)
def test_a_bug_is_caught_for_its_reason(outcome, breaks, reason):
    assert reason_of(Result("", "", "", outcome, reason=reason), breaks) == reason


@pytest.mark.parametrize(
    ("outcome", "breaks"),
    [("broken", ""), ("broken", "a crash"), ("skipped", ""), ("failed", "no answer")],
)
def test_a_crash_a_skip_or_a_time_out_catches_nothing(outcome, breaks):
    with pytest.raises(RuntimeError, match="no answer came"):
        reason_of(Result("", "", "", outcome, reason="no answer came"), breaks)


def test_shares_interleave_and_cover_each_item_once():
    everything = list(range(25))
    assert choose(everything, (1, 1)) == everything
    assert choose(everything, (2, 10)) == [1, 11, 21]
    shares = [choose(everything, (number, 10)) for number in range(1, 11)]
    assert sorted(one for share in shares for one in share) == everything


@pytest.mark.parametrize("text", ["0/10", "11/10", "1", "1/0", "a/b"])
def test_an_invalid_share_is_refused(text, capsys):
    with pytest.raises(SystemExit):
        parse_arguments(["--mutants", "--share", text])
    assert "must be K/N" in capsys.readouterr().err


def test_no_mutant_is_stale():
    stale = []
    for seeded in all_mutants():
        try:
            check(seeded.mutant)
        except Stale as error:
            stale.append(str(error))
    assert not stale


def test_every_mutant_names_a_case_and_what_that_proves():
    mutants = [seeded.mutant for seeded in all_mutants() if seeded.side != SUITE_SIDE]
    tests = {(test.id, test.api): test for test in all_tests([load_languages()[LANGUAGE]])}
    known = {requirement.id for requirement in spec_requirements()}
    for one in mutants:
        test = tests.get((one.case, one.api))
        assert test is not None, f"{one.id}: there is no case {one.case}"
        assert one.req in known, f"{one.id}: there is no requirement {one.req}"
        assert not test.requirements or one.req in test.requirements, (
            f"{one.id}: {one.case} does not name {one.req}"
        )


@pytest.fixture(scope="module")
def core_mutants():
    """The mutants whose cases run as they do with `--core`."""
    everything = all_mutants()
    proof = Proof(load_languages()[LANGUAGE], everything)
    return [seeded.mutant for seeded in everything if proof.form_of(seeded).core]


def test_every_observable_core_rule_has_a_mutant_in_a_case_that_no_client_may_skip(core_mutants):
    smallest = replace(load_languages()[LANGUAGE], features=NEEDED_FEATURES | {"sync"})
    required = [test for test in all_tests([smallest], core=True) if not test.is_optional]

    def has_mutant(rule):
        cases = {test.id for test in required if test.missing <= {rule.only_with}}
        return any(one.req == rule.id and one.case in cases for one in core_mutants)

    observable = [rule for rule in the_spec().core if not rule.by_reading]
    assert [rule.id for rule in observable if not has_mutant(rule)] == []


@pytest.mark.parametrize("path", EXPIRY_MUTANTS)
def test_core_cases_must_catch_a_late_expiry_on_every_path(path, core_mutants):
    assert EXPIRY_MUTANTS[path] <= {one.id for one in core_mutants}


def test_forty_requirements_are_proved():
    assert len({seeded.mutant.req for seeded in all_mutants()}) >= MUTANTS_MIN


@pytest.mark.parametrize(("code", "output"), [(1, NO_VERDICT), (3, "INTERNALERROR")])
def test_a_crash_of_the_server_suite_does_not_count_as_a_catch(code, output, tmp_path, monkeypatch):
    crashed = subprocess.CompletedProcess([], code, output, "")
    monkeypatch.setattr(server_mutants, "_run", lambda *_: crashed)
    with pytest.raises(RuntimeError, match="the run itself failed"):
        server_mutants.failure_with(tmp_path, mutant(case="server/cancel.test_any"))


def test_an_exception_in_a_server_test_does_not_count_as_a_catch(tmp_path, monkeypatch):
    shutil.copy(server_mutants.SUITE / "conftest.py", tmp_path)
    (tmp_path / "test_some.py").write_text(
        "def test_fails():\n    assert False\n\ndef test_crashes():\n    raise KeyError\n"
    )
    monkeypatch.setattr(server_mutants, "SUITE", tmp_path)
    assert server_mutants.failure_with(tmp_path, mutant(case="server/some.test_fails"))
    with pytest.raises(RuntimeError, match="the run itself failed"):
        server_mutants.failure_with(tmp_path, mutant(case="server/some.test_crashes"))
