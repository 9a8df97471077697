"""Tests that the tables in REPLIES.md agree with the spec and with the core cases."""

import itertools
import re
from typing import NamedTuple

import pytest
from ticketing_conformance.adapters.languages import HARNESS_DIR
from ticketing_conformance.script.cases import load_cases
from ticketing_conformance.script.core_form import CORE_FLAG, OPTIONAL_FLAG, core_form
from ticketing_conformance.streams import the_spec
from ticketing_conformance.suites.catalogue import CASES_DIR

FRAMES = {
    "Acquire": ("acquire", "acquire_set", "acquire_limited"),
    "Extend": ("extend",),
    "Renewal": ("extend",),
    "Check of a fixed lease": ("extend",),
    "Check of a renewed lease": ("extend",),
    "Adoption": ("extend",),
    "Release": ("release",),
    "Late release": ("release",),
    "Cancel": ("cancel",),
}
OPTIONAL_REQUESTS = {"Renewal", "Check of a renewed lease", "Adoption"}
RESENDS = {"once": ["0"], "resent": ["1"], "both": ["0", "1"]}
# No core rule decides these cells.
WITHOUT_A_CASE = {
    ("Check of a fixed lease", "lease_too_long"),
    *itertools.product(("Release", "Cancel"), ("bad_frame", "forbidden")),
}


class Cell(NamedTuple):
    reply: str
    sent: str
    resends: str
    rules: set[str]
    case: str


def cells_of(title):
    page = (HARNESS_DIR / "REPLIES.md").read_text("utf-8")
    section = page.partition(f"\n## {title}\n")[2].partition("\n## ")[0]
    for row in re.findall(r"(?m)^\| (.*) \|$", section)[2:]:
        replies, sent, _, rules, case = row.replace("`", "").split(" | ")
        for reply, resends in itertools.product(replies.split(", "), RESENDS[sent]):
            yield Cell(reply, sent, resends, set(re.findall(r"REQ-[A-Z-]+", rules)), case)


def allowed_replies(name):
    spec = the_spec()
    frame = spec.frame("client", name)
    # Of the errors that close a connection, only bad_frame can name a request.
    errors = {error.name for error in spec.errors if not error.closes} | {"bad_frame"}
    if not any(field.name == "lease_ms" for field in frame.fields):
        errors.remove("lease_too_long")
    if name != "acquire_limited":
        errors.remove("upgrade_pending")
    return (set(frame.replies) - {"error"}) | errors | {"none"}


def plays(case, cell):
    parameters = dict(case.parameters)
    words = {word for step in core_form(case).steps for word in step.words}
    if "{reply}" in words:
        words = {parameters["reply"]}
    has_reply = cell.reply in words or cell.reply == "none"
    return has_reply and (cell.sent != "both" or parameters.get("resends") == cell.resends)


@pytest.fixture(scope="module")
def core_cases():
    paths = CASES_DIR.glob("behaviour/*.case")
    return [case for path in paths for case in load_cases(path) if CORE_FLAG in case.flags]


def test_every_request_that_affects_a_ticket_has_a_table():
    frames = {frame.name for frame in the_spec().frames_of("client")}
    assert frames - set().union(*FRAMES.values()) == {"hello", "inspect", "ping"}


@pytest.mark.parametrize("title", FRAMES)
def test_every_reply_that_the_spec_allows_has_a_cell(title):
    replies = set().union(*map(allowed_replies, FRAMES[title]))
    cells = {(cell.reply, cell.resends) for cell in cells_of(title)}
    assert cells == set(itertools.product(replies, RESENDS["both"]))


@pytest.mark.parametrize("title", FRAMES)
def test_every_cell_has_a_core_case_that_plays_its_reply_and_names_its_rules(title, core_cases):
    core_rules = {rule.id for rule in the_spec().core}
    for cell in cells_of(title):
        if (title, cell.reply) in WITHOUT_A_CASE:
            continue
        case = next((one for one in core_cases if one.name == cell.case and plays(one, cell)), None)
        assert case, cell
        assert cell.rules <= core_rules & set(case.requirements), cell
        is_optional = title in OPTIONAL_REQUESTS or cell.reply == "upgrade_pending"
        assert (OPTIONAL_FLAG in case.flags) == is_optional, cell
