"""Runs the cases in `spec/secret-files.txt`, which the server shares with every client."""

import pytest
from ticketing_server.settings import secrets
from ticketing_server.settings.secrets import parse_secrets

from tools.builds.environments import ROOT

_LINES = (ROOT / "spec/secret-files.txt").read_text().splitlines()
CASES = [line.split("\t") for line in _LINES if line and not line.startswith("#")]
SECRET = "0123456789abcdef0123456789abcdef"


@pytest.mark.parametrize("case", CASES, ids=lambda case: case[0])
def test_shared_case(case: list[str]) -> None:
    _, content, verdict, *expected = case
    data = bytes.fromhex(content.strip("-"))
    if verdict == "ok":
        assert parse_secrets(data)[0].value.hex() == expected[0]
        return
    line, cause = expected
    with pytest.raises(ValueError, match=r"^line |^it ") as caught:
        parse_secrets(data)
    where = "" if line == "0" else f"line {line}: "
    assert str(caught.value).startswith(where + secrets.CAUSES[cause])
    assert SECRET[:8] not in str(caught.value)


@pytest.mark.parametrize(
    ("line", "name"),
    [
        (SECRET, "default"),
        (f"blue {SECRET}", "blue"),
        (f"payments-service-2026 {SECRET}", "payments-service-2026"),
        (f"{SECRET} {SECRET[::-1]}", "line-1"),
        (f"Zq3-hT7_kLm9-Xw2_pR5 {SECRET}", "line-1"),
        ("hunter2 prod", "line-1"),
        ("hunter2 is the secret in production", "line-1"),
        ("prod:exact hunter2", "prod"),
    ],
)
def test_a_name_that_may_be_a_secret_is_replaced(line: str, name: str) -> None:
    assert [secret.name for secret in parse_secrets(line.encode())] == [name]


def test_the_exact_form_holds_every_character_that_a_secret_may_have() -> None:
    for letter in {*map(chr, range(256)), "\u2028", "\ufeff"} - set("\0\r\n"):
        value = f"{letter} {letter}".encode()
        assert parse_secrets(b"default:exact " + value + b"\r\n")[0].value == value
