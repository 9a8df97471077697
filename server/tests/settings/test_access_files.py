"""Tests the access file's format, and how its rules are matched with secrets."""

import pytest
from ticketing_server.settings import access
from ticketing_server.settings.access import parse_rules, restrict, without_rule, without_secret
from ticketing_server.settings.secrets import parse_secrets

from tools.builds.environments import ROOT

_LINES = (ROOT / "spec/access-files.txt").read_text().splitlines()
CASES = [line.split("\t") for line in _LINES if line and not line.startswith("#")]
ONE, TWO = "the-first-secret-of-all", "the-second-secret-of-all"


@pytest.mark.parametrize("case", CASES, ids=lambda case: case[0])
def test_shared_case(case: list[str]) -> None:
    _, content, verdict, *expected = case
    data = bytes.fromhex(content.strip("-"))
    if verdict == "ok":
        rules = [f"{rule.name}={rule.prefix.hex() or '*'}" for rule in parse_rules(data)]
        assert ",".join(rules) == expected[0]
        return
    line, cause = expected
    with pytest.raises(ValueError, match=r"^line |^it ") as caught:
        parse_rules(data)
    where = "" if line == "0" else f"line {line}: "
    assert str(caught.value).startswith(where + access.CAUSES[cause])


@pytest.mark.parametrize(
    ("secrets", "rules", "prefixes"),
    [
        (f"a {ONE}\nb {TWO}", "b *\na a/", [b"a/", b""]),
        (f"a {ONE}\nb {TWO}", "a a/", [b"a/", None]),
        (ONE, "default a/", [b"a/"]),
        (f"old {ONE}\nnew {ONE}", "old a/", [b"a/", b"a/"]),
        # Logs call this secret `line-1`, but that name changes when a line is added.
        ("team short", "team a/", [b"a/"]),
        ("team short", "line-1 *", [None]),
    ],
)
def test_a_secret_gets_the_rule_with_its_written_name(
    secrets: str, rules: str, prefixes: list[bytes | None]
) -> None:
    found = restrict(parse_secrets(secrets.encode()), parse_rules(rules.encode()))
    assert [secret.prefix for secret in found] == prefixes


def test_no_message_shows_a_name_that_may_be_a_secret() -> None:
    secrets = parse_secrets(f"hunter2 prod\na {ONE}".encode())
    rules = parse_rules(f"{ONE} a/\ntypo b/".encode())
    text = "\n".join(without_rule(secrets, rules) + without_secret(secrets, rules))
    assert all(part in text for part in ("'line-1' has no", "'a' has no", "line 1 of", "'typo'"))
    assert "hunter2" not in text
    assert ONE not in text
