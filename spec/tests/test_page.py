"""Tests that the protocol's pages cover the whole spec and have no broken links."""

import re

import pytest
from ticketing_spec import load_spec, page
from ticketing_spec.model import SPEC_DIR, SpecError

SPEC, V3 = load_spec(), load_spec("version3")
TEMPLATES = page.read_templates(SPEC_DIR)
PAGES = {name: (SPEC_DIR / name).read_text("utf-8") for name in page.PAGES}
TEXT = "\n".join(PAGES.values())
FOR_CLIENTS = PAGES["PROTOCOL.md"].partition("\n## 7 Server\n")[0]
INDEX = PAGES["PROTOCOL.md"].partition("\n## Index of rules\n")[2]


def slug(heading: str) -> str:
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


@pytest.mark.parametrize("name", PAGES)
def test_every_link_leads_somewhere(name):
    anchors = {slug(h) for h in re.findall(r"^#+ (.+)$", PAGES[name], re.MULTILINE)}
    anchors |= set(re.findall(r'<a id="([^"]+)">', PAGES[name]))
    links = set(re.findall(r"\]\(#([^)]+)\)", PAGES[name]))
    links |= set(re.findall(rf"\]\({name}#([^)]+)\)", TEXT))
    assert links - anchors == set()
    for target in set(re.findall(r"\]\(([^#)]+)", PAGES[name])):
        assert (SPEC_DIR / target).exists(), target


def test_the_part_for_clients_is_short_and_names_exactly_the_core_rules():
    assert set(re.findall(r"REQ-\w+-\w+", FOR_CLIENTS)) == {rule.id for rule in SPEC.core}
    assert sum(any(map(str.isalnum, word)) for word in FOR_CLIENTS.split()) <= 8000


def test_a_core_rule_shows_its_marks():
    for rule in SPEC.core:
        (row,) = re.findall(rf"</a>{rule.id} \|.*", FOR_CLIENTS)
        assert "".join(re.findall(r"the feature \[`(\w+)`", row)) == rule.only_with
        assert ("by reading" in row) == rule.by_reading


def test_every_requirement_appears_once_and_is_in_the_index() -> None:
    for spec in (SPEC, V3):
        for requirement in spec.requirements:
            assert TEXT.count(f'<a id="{requirement.id.lower()}">') == 1
            assert INDEX.count(f"#{requirement.id.lower()})") == 1
            assert requirement.text in TEXT


def test_every_frame_error_number_and_machine_is_shown() -> None:
    for spec in (SPEC, V3):
        for frame in spec.frames:
            assert TEXT.count(f"### {page.title(spec, frame)}\n") == 1
            for field in frame.fields:
                assert field.about in TEXT
        for error in spec.errors:
            assert f"| {error.code} | `{error.name}` |" in TEXT
        for machine in spec.machines:
            assert machine.about in TEXT
            assert all(t.does in TEXT for t in machine.transitions)
    for constant in SPEC.constants:
        assert f"| `{constant.name}` | {constant.value:,} |" in TEXT
    for metric in SPEC.metrics:
        assert f"| `{metric.name}` |" in TEXT


def test_every_malformed_case_is_shown() -> None:
    for case in (*SPEC.malformed, *V3.malformed):
        assert f"| `{case.id}` | {case.why} | {case.layer} |" in TEXT


def test_no_marker_is_left() -> None:
    assert page.MARKER.search(TEXT) is None


def test_a_diagram_is_as_wide_as_its_boxes() -> None:
    lines = page.diagram(SPEC.frame("client", "acquire"))
    assert lines[0] == lines[-1] == "```"
    assert len(lines[2]) == len(lines[3]) == len(lines[4])
    assert lines[1].split() == ["0", "1", "3", "11", "15", "19"]
    assert lines[5].split() == ["1", "2", "8", "4", "4", "1", "to", "128"]
    for name in ("'A'", "length", "request_id", "wait_ms", "lease_ms", "key"):
        assert name in lines[3]


def test_mistakes_in_the_template_are_named() -> None:
    for marker in (
        "{{ frmae }}",
        "{{ enum nothing }}",
        "{{ rules NOTHING }}",
        "{{ index too much }}",
    ):
        with pytest.raises(SpecError, match=re.escape(f"protocol.md.tmpl: {marker} leads nowhere")):
            page.render(SPEC, V3, {"PROTOCOL.md": marker}, "header")
    with pytest.raises(SpecError, match="show REQ-V3-GREETING 0 times"):
        page.render(SPEC, V3, TEMPLATES | {"version-3.md": ""}, "header")
    with pytest.raises(SpecError, match="show REQ-TLS-VERIFY 2 times"):
        page.render(SPEC, V3, TEMPLATES | {"metrics.md": "{{ core TLS }}"}, "header")
