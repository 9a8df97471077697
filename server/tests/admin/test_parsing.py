"""Tests argument parsing, including invalid input and keys pasted from the output."""

from argparse import ArgumentTypeError

import pytest
from hypothesis import given
from hypothesis import strategies as st
from ticketing_server.admin.cli import parsing
from ticketing_server.driver.logger import escape


@given(st.binary(min_size=1, max_size=128))
def test_a_key_as_shown_is_read_as_that_key(key: bytes) -> None:
    assert parsing.KEY(escape(key)) == key


def test_a_key_may_be_typed_as_it_is() -> None:
    assert parsing.KEY("orders/42 ü") == "orders/42 ü".encode()
    assert parsing.KEY("a\\b\\x2\\") == b"a\\b\\x2\\"


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "0 bytes"),
        ("k" * 129, "129 bytes"),
    ],
)
def test_an_invalid_key_is_refused_with_the_accepted_form(text: str, reason: str) -> None:
    with pytest.raises(ArgumentTypeError) as refused:
        parsing.KEY(text)
    assert str(refused.value) == (
        rf"must be a key of 1 to 128 bytes, escaped with \xNN as in tables (got {text!a}: {reason})"
    )


def test_numbers_and_durations_have_bounds() -> None:
    assert parsing.TOKEN(str((1 << 64) - 1)) == (1 << 64) - 1
    assert parsing.DURATION("0") == 0
    assert parsing.TIMEOUT("2s") == 2_000
    assert parsing.SLOTS("3") == 3
    for parse, text in (
        (parsing.TOKEN, str(1 << 64)),
        (parsing.TOKEN, "-1"),
        (parsing.LIMIT, "0"),
        (parsing.SLOT, "5"),
        (parsing.SLOTS, "2"),
        (parsing.DURATION, "10"),
        (parsing.TIMEOUT, "0"),
    ):
        with pytest.raises(ArgumentTypeError, match="must be"):
            parse(text)
