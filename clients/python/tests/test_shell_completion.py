"""Tests that the man page and shell completions work and cover every option."""

import argparse
import os
import re
import shutil
import subprocess
from pathlib import Path
from shlex import quote

import pytest
from shell import Screen
from ticketing._cli.arguments import parser
from ticketing._cli.outcomes import Exit

SHARE = Path(__file__).parents[1] / "share"
BASH = SHARE / "bash-completion/completions/ticketing"
ZSH = SHARE / "zsh/site-functions/_ticketing"
FISH = SHARE / "fish/vendor_completions.d/ticketing.fish"
MANUAL = SHARE / "man/man1/ticketing.1"


def subcommands() -> dict[str, set[str]]:
    """Return every subcommand that the parser defines, with its long options."""
    (choices,) = (
        action.choices
        for action in parser()._actions
        if isinstance(action, argparse._SubParsersAction)
    )
    return {
        name: {flag for flag in sub._option_string_actions if flag.startswith("--")}
        for name, sub in choices.items()
    }


def needs(program: str) -> pytest.MarkDecorator:
    """Skip the test if the program is missing; `nox -s toolchains` installs it."""
    return pytest.mark.skipif(shutil.which(program) is None, reason=f"there is no {program}")


def output_of(*words: str) -> list[str]:
    """Run a program and return its output lines.

    Fail if the program exits with an error or writes to stderr.
    """
    done = subprocess.run(words, capture_output=True, text=True, check=True, timeout=60)
    assert done.stderr == ""
    return done.stdout.splitlines()


def in_bash(*words: str) -> set[str]:
    """Return the completions that bash offers for the last item in `words`."""
    script = (
        '. "$1"; shift; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); _ticketing;'
        ' printf "%s\\n" "${COMPREPLY[@]}"'
    )
    return set(output_of("bash", "-c", script, "bash", str(BASH), *words))


def in_fish(line: str) -> set[str]:
    """Return the completions that fish offers with the cursor at the end of `line`."""
    found = output_of(
        "fish", "--no-config", "-c", f"source {quote(str(FISH))}; complete -C '{line}'"
    )
    return {row.split("\t")[0] for row in found}


@needs("bash")
def test_bash_completes_subcommands_options_and_programs() -> None:
    assert in_bash("ticketing", "") == {*subcommands(), "--help", "--version"}
    for name, options in subcommands().items():
        assert in_bash("ticketing", name, "--") == options | ({"--"} if name == "run" else set())
    assert "printf" in in_bash("ticketing", "run", "k", "--", "print")


@needs("fish")
def test_fish_completes_subcommands_options_and_programs() -> None:
    assert in_fish("ticketing ") == set(subcommands())
    for name, options in subcommands().items():
        assert in_fish(f"ticketing {name} --") == options
    assert "printf" in in_fish("ticketing run k -- print")


@needs("zsh")
def test_the_zsh_completion_lists_every_subcommand_and_option() -> None:
    text = ZSH.read_text()
    for name, options in subcommands().items():
        assert f"'{name}:" in text
        assert all(f"{option}[" in text for option in options)
    screen = Screen(["zsh", "-f", "-i"], {**os.environ, "TERM": "dumb"})
    screen.type(f"fpath=({quote(str(ZSH.parent))} $fpath)\n")
    screen.type("autoload -U compinit; compinit -u -D; echo o''k\n")
    screen.expect("\nok\r")
    screen.type("ticketing ru\t")
    screen.expect("ticketing ru\a?n ")
    screen.type("k --at-l\t")
    screen.expect("k --at-l\a?east ")
    screen.type("1s -- print\t")
    screen.expect("printf")
    screen.close()


@needs("groff")
def test_the_manual_page_renders_without_warnings() -> None:
    assert output_of("groff", "-man", "-Tutf8", "-ww", "-z", str(MANUAL)) == []


def test_the_manual_page_is_complete() -> None:
    text = MANUAL.read_text().replace("\\-", "-")
    for name, options in subcommands().items():
        assert f".B ticketing {name}\n" in text
        assert all(
            re.search(rf'^\.BI? ("-\w, )?{option}\b', text, re.MULTILINE) for option in options
        )
    for code in Exit:
        assert code == Exit.OK or f".B {int(code)}\n" in text
