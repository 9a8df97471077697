"""Runs the cases in `spec/durations.txt`, which all three commands share."""

import pytest
from ticketing_server.admin.cli.parsing import DURATION
from ticketing_server.settings.values import parse_duration_ms

from tools.builds.environments import ROOT

_LINES = (ROOT / "spec/durations.txt").read_text("utf-8").splitlines()
CASES = [line.split("\t") for line in _LINES if line and not line.startswith("#")]


@pytest.mark.parametrize(("result", "quoted"), CASES)
def test_shared_case(result: str, quoted: str) -> None:
    text = quoted[1:-1]
    if result.isdigit():
        assert parse_duration_ms(text) == DURATION(text) == int(result)
    else:
        with pytest.raises(ValueError, match=r"^$"):
            parse_duration_ms(text)


def test_a_fraction_of_a_millisecond_is_rounded_up() -> None:
    assert parse_duration_ms("0.0001s") == 1
