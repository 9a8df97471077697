"""Tests the section of the main README that lists each client's features."""

from pathlib import Path

import pytest
from ticketing_conformance.adapters.languages import load_languages

from tools.generate.languages_page import PAGE, main, with_languages

LANGUAGES = list(load_languages().values())
EMPTY = "before\n<!-- languages: x -->\nyesterday\n<!-- end of languages -->\nafter\n"


def test_each_language_has_a_row() -> None:
    page = with_languages(EMPTY, LANGUAGES)
    assert page.startswith("before\n")
    assert page.endswith("\nafter\n")
    assert "yesterday" not in page
    for language in LANGUAGES:
        assert f"| [{language.language}]({language.quickstart}) | {language.runs_on} |" in page


def test_a_page_without_the_part_is_refused() -> None:
    with pytest.raises(SystemExit, match="needs one part"):
        with_languages("nothing", LANGUAGES)


def test_ci_refuses_a_page_that_is_out_of_date(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / PAGE.name
    path.write_text(EMPTY, encoding="utf-8")
    monkeypatch.setenv("CI", "true")
    assert main(path) == 1
    assert path.read_text(encoding="utf-8") == EMPTY
    monkeypatch.delenv("CI")
    assert main(path) == 0
    monkeypatch.setenv("CI", "true")
    assert main(path) == 0
