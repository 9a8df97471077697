"""Tests the verdict, the table and the page, with made-up results."""

import json
import re
from dataclasses import replace
from html.parser import HTMLParser
from pathlib import Path

import pytest
from ticketing_conformance.adapters.languages import load_languages
from ticketing_conformance.adapters.process import Hello
from ticketing_conformance.core_verdict import CoreVerdict
from ticketing_conformance.report.console import console
from ticketing_conformance.report.files import file_in_the_way, write_report
from ticketing_conformance.report.scope import Scope
from ticketing_conformance.report.summary import Report, digests_of, identity_faults
from ticketing_conformance.report.verdict import verdict_of
from ticketing_conformance.results import Result, StreamText
from ticketing_conformance.streams import the_spec
from ticketing_conformance.suites.golden import Transcript, digest_of
from ticketing_spec.codec import encode

LANGUAGES = {name: entry.language for name, entry in load_languages().items()}
CLIENT_SUITES = ("vectors", "identity", "behaviour", "hostile", "faults", "lockstep")
SUITES = (*CLIENT_SUITES, "mixed", "cluster", "server")


def acquire(lease_ms=5, key=b"k"):
    fields = {"request_id": 1, "wait_ms": 0, "lease_ms": lease_ms, "key": key}
    return encode(the_spec(), "client", "acquire", fields)


GOLDEN = {name: Transcript(name, (acquire(),), (b"",)) for name in ("one", "two")}


def result(test_id, column, outcome="passed", **fields):
    return Result(test_id, test_id.partition("/")[0], column, outcome, **fields)


def sent(column, scenario, data=None, outcome=None):
    stream = data or acquire()
    return result(
        f"identity/{scenario}",
        column,
        outcome or ("failed" if data else "passed"),
        digest=digest_of((stream,)),
        streams=[StreamText("p", 1, "up", stream.hex())],
    )


def golden_runs(*clients):
    return [sent(f"{client}-sync", scenario) for client in clients for scenario in GOLDEN]


def report_of(results, faults=(), missing=None, **scope):
    absent = {*scope.get("without_toolchain", ()), *scope.get("broken", ())}
    usual = Scope(
        languages=LANGUAGES,
        started=[name for name in scope.get("languages", LANGUAGES) if name not in absent],
        suites=SUITES,
        golden=GOLDEN,
        chosen=len(results),
    )
    faults = [*faults, *identity_faults(digests_of(results))]
    return Report(results, faults, missing or {}, {}, replace(usual, **scope))


def said(report):
    verdict = verdict_of(report)
    return [line.text for line in (verdict.headline, *verdict.lines)]


def all_but(client):
    return [name for name in LANGUAGES if name != client]


def test_all_clients_send_identical_bytes():
    assert said(report_of(golden_runs(*LANGUAGES))) == [
        "PASSED: All 8 clients sent identical bytes in all 2 scenarios.",
        "They are Python, JavaScript, Go, Rust, Ruby, C/C++, Java/Kotlin and C#.",
        "16 checks passed and none failed, in identity.",
        "Suites not run: vectors, behaviour, hostile, faults, lockstep, mixed, cluster and server.",
    ]


def test_one_client_is_compared_with_the_golden_bytes_even_with_two_apis():
    lines = said(report_of([*golden_runs("python"), sent("python-async", "one")]))
    assert lines[0] == "PASSED: Python sent the spec's golden bytes in all 2 scenarios."
    assert "Clients not run: JavaScript, Go, Rust, Ruby, C/C++, Java/Kotlin and C#." in lines


def test_a_run_without_clients_says_so():
    lines = said(report_of([result("server/a", "server")]))
    assert lines[:2] == [
        "PASSED: 1 check passed and none failed, in server.",
        "No client was tested.",
    ]


def test_a_run_without_scenarios_claims_nothing_about_bytes():
    results = [result("vectors/a", "go"), result("identity/one", "go-sync", "skipped")]
    lines = said(report_of(results))
    assert lines[:2] == [
        "PASSED: 1 check passed and none failed, in vectors.",
        "Clients tested: Go.",
    ]
    assert "No identity scenario ran, so the clients' bytes were not compared." in lines
    assert any(line.startswith("Suites not run: identity,") for line in lines)


def test_a_client_that_sat_out_the_shared_cases_is_not_called_tested():
    results = [result("mixed/a", "together"), result("mixed/a", "go-sync", "skipped")]
    assert "Clients tested: Python." in said(report_of(results, started=["python", "go"]))


def test_a_sample_counts_only_the_scenarios_that_every_client_ran():
    lines = said(report_of([*golden_runs("python"), sent("go-sync", "one")], left_out=7))
    assert lines[0] == (
        "PASSED: Python and Go sent identical bytes in the 1 scenario that both ran, out of 2."
    )
    assert "This is a sample: the options chose 3 of 10 checks." in lines


def test_clients_without_a_common_scenario_are_not_called_identical():
    lines = said(report_of([sent("python-sync", "two"), sent("go-sync", "one")]))
    assert lines[0].endswith("sent the golden bytes, but no scenario ran with all of them.")


@pytest.mark.parametrize(
    ("chosen", "headline"),
    [(9, "INCOMPLETE: Only 2 of 9 checks finished."), (2, "INCOMPLETE: The run was interrupted.")],
)
def test_an_interrupted_run_is_incomplete(chosen, headline):
    report = report_of(golden_runs("go"), ["interrupted"], chosen=chosen, is_interrupted=True)
    assert said(report)[0] == headline


def test_a_run_that_stops_at_a_failure_has_failed():
    results = [result("faults/a", "go-sync", "failed")]
    assert said(report_of(results, ["interrupted"], chosen=9, is_interrupted=True))[:2] == [
        "FAILED: 1 case failed with Go: 1 in faults.",
        "Only 1 of 9 checks finished.",
    ]


def test_a_run_with_only_skips_has_tested_nothing():
    report = report_of([result("faults/a", "go-sync", "skipped")])
    assert said(report)[0] == "NOTHING TESTED: No check ran."


def test_a_missing_toolchain_is_a_gap():
    report = report_of(golden_runs(*all_but("go")), missing={"go": "no"}, without_toolchain=["go"])
    assert said(report)[0] == "PASSED WITH GAPS: 7 clients sent identical bytes in all 2 scenarios."
    assert "NOT TESTED: Go, because its toolchain is missing." in said(report)
    assert re.search(r"\nGo +NOT TESTED", console(report, Path()))


def test_a_required_toolchain_fails_the_run():
    lines = said(report_of(golden_runs("ruby"), ["missing toolchain"], without_toolchain=["go"]))
    assert lines[0] == "FAILED: The run had 1 error outside its checks."
    assert "NOT TESTED: Go, because its toolchain is missing." in lines


def test_a_failed_build_fails_the_run():
    report = report_of(golden_runs(*all_but("c")), ["c: the build failed"], broken=["c"])
    assert said(report)[:2] == [
        "FAILED: C/C++ could not be built or started.",
        "7 clients sent identical bytes in all 2 scenarios.",
    ]
    assert re.search(r"\nC/C\+\+ +FAILED to build", console(report, Path()))


def test_a_case_that_this_machine_can_not_run_is_a_gap_and_no_ordinary_skip():
    lacking = result("cluster/b", "together", "skipped", machine_lacks=True)
    report = report_of([result("cluster/a", "together"), lacking])
    assert said(report)[0].startswith("PASSED WITH GAPS")
    assert "1 (1 NOT RUN) in cluster" in console(report, Path())
    assert "not applicable" not in console(report, Path())


def test_a_missing_reader_stands_out_if_it_had_streams_to_read():
    report = replace(report_of(golden_runs("go")), kaitai="no node", wireshark_missing="no tshark")
    assert [line.text for line in verdict_of(report).lines if line.level == "missing"] == [
        "NOT CHECKED with Kaitai: no node",
        "NOT CHECKED with Wireshark: no tshark",
    ]
    vectors = replace(report_of([result("vectors/a", "go")]), kaitai="no node")
    assert "Kaitai" not in console(vectors, Path())


def test_one_api_with_other_bytes_sets_its_client_apart():
    report = report_of([*golden_runs(*LANGUAGES), sent("rust-async", "two", acquire(6))])
    assert said(report)[:4] == [
        "FAILED: Rust did not send the golden bytes in 1 of 2 scenarios.",
        "1 case failed with Rust: 1 in identity.",
        "The other 7 clients sent identical bytes in all 2 scenarios.",
        "They are Python, JavaScript, Go, Ruby, C/C++, Java/Kotlin and C#.",
    ]


def test_clients_that_share_a_bug_are_not_called_identical():
    lines = said(report_of([sent(it, "one", acquire(6)) for it in ("go-sync", "ruby-sync")]))
    assert lines[0] == "FAILED: Go did not send the golden bytes in 1 of 1 scenario."
    assert "identical" not in " ".join(lines)


def test_failures_outside_identity_come_before_identical_bytes():
    places = [("hostile/a", "go-sync"), ("vectors/a", "go"), ("mixed/a", "together")]
    failed = [result(*place, "failed") for place in (*places, ("server/a", "server"))]
    assert said(report_of([*golden_runs("go", "ruby"), *failed]))[:4] == [
        "FAILED: 2 cases failed with Go: 1 in vectors and 1 in hostile.",
        "1 case failed with the clients together: 1 in mixed.",
        "1 case failed with the server.",
        "Go and Ruby sent identical bytes in all 2 scenarios.",
    ]


def test_expectations_from_elsewhere_hide_no_difference_and_vouch_for_no_skip():
    excused = replace(sent("php-sync", "one", acquire(6), "passed"), reason="fails as expected")
    results = [excused, result("faults/a", "php-sync", "skipped")]
    lines = said(report_of(results, languages={"php": "php"}, skips_are_reviewed=False))
    assert lines[0] == "PASSED WITH GAPS: php did not send the golden bytes in 1 of 1 scenario."
    assert lines[-2:] == [
        "The passed checks include 1 expected failure.",
        "The run skipped 1 check; the report gives the reasons.",
    ]


@pytest.mark.parametrize(("is_complete", "word"), [(True, "PASSED"), (False, "NO VERDICT")])
def test_the_core_rules_are_the_only_verdict_of_their_run(is_complete, word):
    report = report_of([result("behaviour/a", "go-sync")])
    report.core = CoreVerdict(is_complete=is_complete)
    assert said(report)[0].startswith(f"Core rules: {word}")
    assert f"\nCore rules: {word}" in console(report, Path())
    assert console(report, Path()).count("PASSED") == is_complete


def whole_run(outcome):
    columns = [f"{client}-{api}" for client in LANGUAGES for api in ("async", "sync")]
    places = [(suite, column) for suite in CLIENT_SUITES for column in columns]
    places += [(suite, "together") for suite in ("lockstep", "mixed", "cluster")]
    places.append(("server", "server"))
    results = [result(f"{suite}/{n}", it, outcome) for suite, it in places for n in range(100)]
    skips = [result(f"{suite}/no", "go-sync", "skipped") for suite in ("vectors", "mixed")]
    return report_of([*results, *skips])


def test_a_whole_run_has_one_row_for_each_language_and_no_trace_of_skips():
    rows = [line.split() for line in console(whole_run("passed"), Path()).splitlines()[:11]]
    assert rows[0] == ["Cases", "passed", *CLIENT_SUITES]
    titles = ["Python", "JavaScript", "Go", "Rust", "Ruby", "C/C++", "Java/Kotlin", "C#"]
    assert rows[1:9] == [[title, *["100"] * 6] for title in titles]
    assert " ".join(rows[9]) == "Together 100 in lockstep, 100 in mixed, 100 in cluster"
    assert rows[10] == ["Server", "100"]


@pytest.mark.parametrize(("outcome", "cells"), [("passed", 0), ("failed", 52)])
def test_the_console_fits_80_columns_and_loses_no_cell(outcome, cells):
    text = console(whole_run(outcome), Path("/"))
    assert max(map(len, text.splitlines())) <= 80
    assert text.count("100 FAILED") == cells


def test_colour_changes_no_text():
    report = whole_run("failed")
    coloured = console(report, Path(), colour=True)
    assert "\x1b[1;31mFAILED: " in coloured
    assert re.sub(r"\x1b\[[\d;]+m", "", coloured) == console(report, Path())


def test_every_form_gives_the_verdict_and_can_be_replaced(tmp_path):
    report = report_of(golden_runs("go", "ruby"))
    write_report(report, tmp_path)
    for name in ("index.html", "report.md"):
        assert said(report)[0] in (tmp_path / name).read_text("utf-8")
    assert json.loads((tmp_path / "report.json").read_text())["verdict"] == said(report)
    assert file_in_the_way(tmp_path) is None


def test_a_report_of_an_earlier_release_can_be_replaced(tmp_path):
    starts = {
        "index.html": '<!doctype html><html lang="en"><meta charset="utf-8"><title>Ticketing',
        "report.md": "# Conformance\n\nSpec digest `70dd83cb5a90c33c`.\n\n155 passed",
        "report.json": '{\n "spec_digest": "70dd83cb5a90c33c",\n "counts"',
        "junit.xml": '<?xml version="1.0" encoding="utf-8"?>\n<testsuites>\n<testsuite name=',
    }
    for name, start in starts.items():
        (tmp_path / name).write_text(start)
    assert file_in_the_way(tmp_path) is None


def test_the_page_marks_the_field_that_differs_and_folds_the_skips(tmp_path):
    skips = [result(f"faults/{it}", "go-sync", "skipped", reason="no fork") for it in "ab"]
    results = [*golden_runs("go"), sent("ruby-sync", "two", acquire(6)), *skips]
    write_report(report_of(results), tmp_path)
    page = (tmp_path / "index.html").read_text("utf-8")
    assert re.findall(r'<div class="differs">(.*?)</div>', page) == [
        "<code>00 00 00 06</code><small>lease_ms 6</small>"
    ]
    assert page.count("no fork") == 1
    order = ("Cases passed", "golden SHA-256", "byte by byte: two", "<details><summary>Skipped")
    assert sorted(order, key=page.index) == list(order)


def test_the_pages_show_text_in_backticks_as_code(tmp_path):
    failed = result("behaviour/a", "go-sync", "failed", about="Sends `<ping>`.")
    write_report(report_of([failed]), tmp_path)
    (page,) = tmp_path.glob("failure-*.html")
    assert "Sends <code>&lt;ping&gt;</code>." in page.read_text("utf-8")
    requirements = (tmp_path / "index.html").read_text("utf-8").partition("Requirements: ")[2]
    assert "<code>not_held</code>" in requirements
    assert "`" not in requirements


class Elements(HTMLParser):
    def __init__(self, html):
        super().__init__()
        self.names, self.addresses = set(), set()
        self.feed(html)

    def handle_starttag(self, tag, attrs):
        self.names |= {tag, *(name for name, _ in attrs)}
        self.addresses |= {value for name, value in attrs if name in ("href", "src")}


def test_a_users_text_stays_text_and_the_pages_load_nothing(tmp_path):
    text = '"><marquee onstart="x">|[a](b)'
    wrong = replace(sent(f"{text}-sync", text, acquire(key=text.encode())), about=text, reason=text)
    others = [result(f"{text}/a", text, outcome, reason=text) for outcome in ("skipped", "passed")]
    report = report_of(
        [wrong, *others, result(f"{text}/b", "together")],
        [text],
        {"gone": text},
        languages={text: text, "gone": text},
        without_toolchain=["gone"],
        golden={text: replace(GOLDEN["one"], scenario=text)},
        options=text,
    )
    report.hellos = {text: Hello(text, text, text, frozenset(), text)}
    report.kaitai = text
    write_report(report, tmp_path)
    pages = {path.name: path.read_text("utf-8") for path in tmp_path.glob("*.html")}
    assert len(pages) == 2
    for html in pages.values():
        elements = Elements(html)
        assert not elements.names & {"marquee", "onstart", "script"}
        assert elements.addresses <= {*pages, "data:,"}
        assert "url(" not in html
    prose = re.sub("`.*?`", "", (tmp_path / "report.md").read_text("utf-8"))
    assert not re.search(r"(?<!\\)(<marquee|\|\\?\[|\[a)", prose)
