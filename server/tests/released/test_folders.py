"""Tests that no release's fixtures are left out of the tests that open them."""

import json

from tools.builds.released import LAST
from tools.release.fixtures import FIXTURES, WRITERS


def test_every_folder_is_listed_and_every_listed_folder_exists() -> None:
    assert sorted(WRITERS) == sorted(folder.name for folder in FIXTURES.iterdir())


def test_both_servers_of_the_last_release_have_a_folder() -> None:
    assert {LAST, f"{LAST}-ticketingd"} <= set(WRITERS)


def test_only_the_last_release_has_names() -> None:
    files = FIXTURES.glob("*/expected.json")
    assert [it.parent.name for it in files if "names" in json.loads(it.read_text())] == [LAST]
