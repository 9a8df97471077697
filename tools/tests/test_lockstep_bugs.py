"""Checks that every client takes part in lockstep, and that its bug can still be planted."""

from dataclasses import replace

import pytest
from ticketing_conformance.adapters.languages import CLONE_DIR, load_languages
from ticketing_conformance.lockstep.replayers import Reference
from ticketing_conformance.lockstep.steps import parse_steps
from ticketing_conformance.lockstep.world import play

from tools.mutants.lockstep import NotCaught, bugs_of, catch

LANGUAGES = load_languages()


@pytest.mark.parametrize("name", LANGUAGES)
def test_each_client_has_bugs_that_change_its_source(name):
    for bug in bugs_of(LANGUAGES[name]):
        assert bug.planted() != (CLONE_DIR / bug.file).read_text(encoding="utf-8")


def test_a_bug_whose_line_is_gone_is_reported():
    with pytest.raises(NotCaught, match="found 0"):
        replace(bugs_of(LANGUAGES["python"])[0], find="no such line").planted()


def test_a_bug_that_no_trace_reaches_is_not_caught():
    with pytest.raises(NotCaught, match="no trace shows"):
        next(catch(LANGUAGES["python"], [play(Reference(), parse_steps("client; ping"))]))
