"""Tests the `ticketing` command's argument parsing and usage errors."""

import itertools
import re
import shlex
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path

import pytest
import ticketing
from ticketing._cli.arguments import parse
from ticketing._cli.main import main
from ticketing._cli.outcomes import Exit, exit_for, shown
from ticketing._cli.requests import RunRequest, UsageError, plain_run
from ticketing.errors import ERRORS_BY_KIND


def test_a_run_has_defaults() -> None:
    assert parse(["run", "k", "--", "make", "--", "-j"]) == RunRequest(
        keys=("k",),
        command=("make", "--", "-j"),
        lease=30,
        wait=None,
        at_least=0,
        kill_after=5,
        conflict_exit_code=75,
    )


def test_all_options_of_run_are_parsed() -> None:
    words = "--lease 2m --wait 1.5 --at-least 10s --kill-after 0 --conflict-exit-code 0"
    assert parse(["run", *words.split(), "k", "--", "true"]) == RunRequest(
        keys=("k",),
        command=("true",),
        lease=120,
        wait=1.5,
        at_least=10,
        kill_after=0,
        conflict_exit_code=0,
    )


def test_the_short_options_of_flock_are_accepted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHELL", "/bin/zsh")
    assert parse(["run", "-n", "-o", "-E", "1", "k", "-c", "a | b"]) == parse(
        shlex.split("run k --no-wait --close --conflict-exit-code 1 -- /bin/zsh -c 'a | b'")
    )
    monkeypatch.delenv("SHELL")
    assert parse(["run", "-w", ".5", "k", "-c", "a"]) == parse(
        ["run", "k", "--wait", "500ms", "--", "/bin/sh", "-c", "a"]
    )


def test_the_fast_parser_for_run_agrees_with_argparse() -> None:
    parts = [
        *("a", "b a", "-n", "--no-wait", "-w 2", "--wait=1m", "-E 0", "--conflict-exit-code 9"),
        *("--lease 2s", "--lease 1ms", "--at-least 3", "--kill-after=4", "--kill-after", "-h=1"),
        *("-c x", "--command -x", "-- y -n", "-s", "-x", "--limit 2", "--quiet", "--at-most 1h"),
        *("-o", "--close"),
    ]
    lines = [f"run {' '.join(chosen)}".split() for chosen in itertools.product(parts, repeat=3)]
    read = [(words, request) for words in lines if (request := plain_run(words))]
    assert len(read) > 100
    for words, request in read[::5]:
        assert request == parse(words), words


def duration_cases() -> list[list[str]]:
    text = (Path(__file__).parents[3] / "spec/durations.txt").read_text("utf-8")
    return [line.split("\t") for line in text.splitlines() if line and not line.startswith("#")]


@pytest.mark.parametrize(("result", "quoted"), duration_cases())
def test_a_duration_is_parsed_or_rejected(result: str, quoted: str) -> None:
    text = quoted[1:-1]
    words = ["run", "k", f"--wait={text}", "--", "true"]
    if result == "refused":
        with pytest.raises(UsageError, match=re.escape(f"(got {text.strip()!r})")):
            parse(words)
        return
    request = parse(words)
    assert isinstance(request, RunRequest)
    seconds = float(text) if result == "bare" else int(result) / 1_000
    assert request.wait == pytest.approx(seconds, rel=1e-12)


def test_keys_are_shown_as_text() -> None:
    keys: list[str | bytes] = ["注文\u3000é", "注".encode() + b"\xff", "\x1b[2J\n\u202e\\"]
    assert shown(keys) == "'注文\u3000é', " + r"'注\xff', '\x1b[2J\n\xe2\x80\xae\\'"


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        ("", "required: COMMAND"),
        ("go", "invalid choice: 'go'"),
        ("run", "required: KEY"),
        ("run k", "no command after --; try: ticketing run k -- echo hello"),
        ("run k --", "no command after --"),
        ("run k echo hi", "try: ticketing run k -- echo hi"),
        ("run k -n echo hi", "echo hi (the command to run goes after --)"),
        ("run k -c x -- y", "use either -c or --"),
        (f"run {' '.join(map(str, range(17)))} -- x", "17 different keys"),
        ("ping -- x", "only ticketing run takes a command after -- (got 'x')"),
        ("acquire", "required: KEY"),
        ("release", "required: REFERENCE"),
        ("run k --leese 3s -- x", "--leese"),
        ("run k --lease 3 parsecs -- x", "parsecs"),
        ("run k --lease soon -- x", "--lease: takes a time such as 30s, 500ms or 2m (got 'soon')"),
        ("run k --lease 10ms -- x", "--lease: must be at least 1s (got 10ms)"),
        ("run k --at-most 0 -- x", "--at-most: must be at least 0.001s (got 0)"),
        ("run k --wait -5s -- x", "--wait"),
        ("run k --wait 5s --no-wait -- x", "not allowed with argument -w/--wait"),
        ("run k --conflict-exit-code 256 -- x", "takes a number from 0 to 255 (got '256')"),
        ("run k --limit 0 -- x", "--limit: takes a number from 1 to 65534 (got '0')"),
        ("acquire k --limit 65535", "--limit: takes a number from 1 to 65534"),
        ("run k --limit 2 -s -- x", "not allowed with argument --limit"),
        ("run k -s -x -- x", "not allowed with argument -s/--shared"),
        ("run a b --limit 1 -- x", "--limit takes one key"),
        ("run a b -s -- x", "--shared takes one key"),
        ("inspect", "required: KEY"),
        ("bench --callers 0", "--callers: takes a number from 1 to 10,000 (got '0')"),
        ("bench --duration 1ms", "--duration: must be at least 0.1s (got 1ms)"),
        (f"run {'k' * 129} -- x", "the key has 129 bytes: the limit is 128"),
    ],
)
def test_a_wrong_command_line_exits_with_64_and_a_one_line_error(
    words: str, sentence: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(UsageError):
        parse(words.split())
    assert main(words.split()) == 64
    output = capsys.readouterr().err
    assert output.startswith("ticketing: ")
    assert output.count("\n") == 1
    assert sentence in output


def test_every_error_of_the_client_has_a_code() -> None:
    codes = {kind: exit_for(error("why")) for kind, error in ERRORS_BY_KIND.items()}
    assert codes == {
        "timeout": Exit.NOT_OBTAINED,
        "held": Exit.NOT_OBTAINED,
        "auth": Exit.AUTH,
        "invalid_argument": Exit.USAGE,
        "overloaded": Exit.NO_SERVER,
        "not_held": Exit.LOST,
        "lost": Exit.LOST,
        "connection": Exit.NO_SERVER,
        "closed": Exit.BUG,
        "protocol": Exit.BUG,
    }


def test_the_version_option_prints_the_version(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["--version"])
    assert ended.value.code == 0
    assert capsys.readouterr().out == f"ticketing {ticketing.__version__}\n"


@pytest.mark.parametrize("page", ["docs/shell.md", "clients/python/README.md"])
def test_the_documented_command_lines_parse(page: str) -> None:
    text = (Path(__file__).parents[3] / page).read_text("utf-8")
    lines = re.findall(r"^(?:\S+/)?ticketing (.*)$", text, re.MULTILINE)
    assert lines
    for line in lines:
        parse(shlex.split(line.removesuffix(" || exit").replace("$ticket", "7:k")))


def test_every_exit_code_and_option_is_on_the_page() -> None:
    text = (Path(__file__).parents[3] / "docs/shell.md").read_text("utf-8")
    for code in Exit:
        assert code == Exit.OK or f"\n| {int(code)} |" in text
    with pytest.raises(SystemExit), redirect_stdout(StringIO()) as printed:
        parse(["run", "--help"])
    for option in re.findall(
        r"^  (?:-[^h].*, )?(--(?!help)[a-z-]+)", printed.getvalue(), re.MULTILINE
    ):
        assert re.search(rf"^\| (`-\w`, )?`{option}", text, re.MULTILINE)
