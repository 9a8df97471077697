"""Tests that the check of a Python API reports breaks, and no harmless refactoring."""

import pytest

from tools.lint.python_api import breakages

FACTS = "class Facts:\n    def token(self): ...\n"
TICKET = "class Ticket(Facts):\n    def release(self, wait=True): ...\n"
RELEASED = {"api": "LIMIT = 3\n" + FACTS + TICKET}


@pytest.fixture
def compare(tmp_path):
    def compare(current, released=RELEASED, **options):
        for folder, modules in (("released", released), ("current", current)):
            package = tmp_path / folder / "locks"
            package.mkdir(parents=True)
            for name, text in {"__init__": "", **modules}.items():
                (package / f"{name}.py").write_text(text)
        found = breakages(tmp_path / "released", tmp_path / "current", ["locks.api"], **options)
        return "\n".join(found)

    return compare


def edited(old, new):
    return {"api": RELEASED["api"].replace(old, new)}


def test_a_base_class_may_move_if_its_old_name_still_leads_to_it(compare):
    moved = edited(FACTS, "from locks._facts import Facts\n")
    assert compare({**moved, "_facts": FACTS}) == ""


def test_a_class_may_come_between_a_class_and_its_base(compare):
    assert (
        compare(edited("class Ticket(Facts)", "class _Mid(Facts): ...\nclass Ticket(_Mid)")) == ""
    )


def test_a_removed_base_class_is_a_break(compare):
    assert "Base class was removed" in compare(edited("Ticket(Facts)", "Ticket"))


def test_another_base_class_of_the_same_name_is_a_break(compare):
    other = edited("class Ticket(Facts)", "import locks._other\nclass Ticket(locks._other.Facts)")
    assert "Base class was removed" in compare({**other, "_other": FACTS})


def test_a_removed_base_class_of_another_package_is_a_break(compare):
    released = {"api": "class Busy(TimeoutError): ...\n"}
    assert "Base class was removed" in compare({"api": "class Busy(OSError): ...\n"}, released)


def test_a_break_in_a_class_that_has_moved_is_found(compare):
    moved = {
        "api": "LIMIT = 3\nfrom locks._ticket import Facts, Ticket\n",
        "_ticket": FACTS + TICKET.replace(", wait=True", ""),
    }
    found = compare(moved)
    assert "Parameter was removed" in found
    assert "Base class" not in found


@pytest.mark.parametrize("values", [True, False])
def test_constants_are_compared_unless_that_is_turned_off(compare, values):
    released = {"api": "LIMIT = 3\nclass Reason:\n    LOST = 3\n"}
    found = compare({"api": released["api"].replace("3", "4")}, released, values=values)
    for name in ("LIMIT", "Reason.LOST"):
        assert (f"locks.api.{name}: The value was changed: 3 -> 4" in found) is values
