"""Tests that both servers accept and refuse the same values of --long-held-keys."""

import pytest

from tests.programs.settings.comparing import compares_settings, refusal_of, settings_of

pytestmark = compares_settings


@pytest.mark.parametrize(
    ("text", "patterns"),
    [
        ("off", ()),
        ("a b, *é*", ("a b", "*é*")),
        ("*,off*", ("*", "off*")),
        ("k" * 128, ("k" * 128,)),
    ],
)
def test_a_list_is_split_at_its_commas(text: str, patterns: tuple[str, ...]) -> None:
    assert settings_of(long_held_keys=text).limits.long_held_keys == patterns


@pytest.mark.parametrize("text", ["", ",", "a,", "a, ,b", "a,off", "a\tb", "k" * 129])
def test_a_pattern_that_is_empty_or_probably_a_slip_is_refused(text: str) -> None:
    assert "--long-held-keys must be off, or keys of 1 to 128 " in refusal_of(long_held_keys=text)
