"""Deals with what env files add to settings, and guesses what an invalid value was meant to be."""

import os
import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

_PADDING = re.compile(r"\A[\s\ufeff\u200b]+|(?<![\s\ufeff\u200b])[\s\ufeff\u200b]+\Z")
_QUOTED = re.compile(r"""(["'])(.*)\1(?:\s+#(?s:.*))?""")
_COMMENT = re.compile(r"(?<=\s)#(\s)?")
_FOR_A_SHELL = re.compile(r"\A~[\w.-]*(?=/|\Z)|\$[A-Za-z_]\w*|\$\{[A-Za-z_]\w*\}", re.ASCII)
_PATH_BYTES_MAX = 4_096
_NEXT_UNIT = {"d": "h", "h": "m", "m": "s"}


def trimmed(text: str) -> str:
    """Remove the white space and byte order marks around a text."""
    return _PADDING.sub("", text)


def unwrapped(text: str) -> str:
    """Also remove the quotes and the comment that a shell would drop, but Docker passes on."""
    text = trimmed(text)
    quoted = _QUOTED.fullmatch(text)
    if quoted:
        return trimmed(quoted[2])
    last_slash = text.rfind("/")
    for mark in _COMMENT.finditer(text):
        if mark[1] or mark.start() > last_slash:
            return text[: mark.start()].rstrip()
    return text


def variables(env: Mapping[str, str]) -> dict[str, str]:
    """Return the variables, also without the mark, spaces or `export` that a name may have kept."""
    return {trimmed(trimmed(name).removeprefix("export ")): env[name] for name in env} | dict(env)


def about_quotes(text: str) -> str:
    """Return the end of an error message for an invalid value, if the value is in quotes."""
    return "; write it without the quotes" if _QUOTED.fullmatch(text) else ""


def unexpanded(path: str) -> str:
    """Return an error message if a path has a `~` or `$NAME` that was meant for a shell.

    A name that exists is taken literally. So is the last name, which may be that of a new file,
    unless the whole path is `~` or `$NAME`.
    """
    if len(path) > _PATH_BYTES_MAX:
        return ""  # The system refuses it.
    for found in _FOR_A_SHELL.finditer(path):
        rest, slash, _ = path[found.end() :].partition("/")
        is_whole = found[0] == path and (path == "~" or path.startswith("$"))
        if (slash or is_whole) and not os.path.lexists(path[: found.end()] + rest):
            real = expanded(path)
            advice = "write the full path" if real is None else f"the real path is {real!a}"
            return f"nothing expanded {found[0]} in {path!a}; {advice}"
    return ""


def expanded(path: str) -> str | None:
    """Return a path as a shell would expand it, or None if that is unknown."""

    def folder(found: re.Match[str]) -> str:
        name = found[0].strip("${}")
        if name == "HOME" or name.startswith("~"):
            return os.path.expanduser("~" if name == "HOME" else name)
        # A variable that doesn't name a directory may hold a secret.
        return os.environ[name] if os.path.isdir(os.environ.get(name, "")) else found[0]

    real = _FOR_A_SHELL.sub(folder, path)
    return None if _FOR_A_SHELL.search(real) else real


def unexpanded_socket(addresses: str) -> str:
    """Like `unexpanded`, for the Unix sockets in a list of addresses."""
    paths = re.findall(r"(?:\A|,)\s*unix:([^,]*)", addresses)
    return next(filter(None, map(unexpanded, paths)), "")


def stray_directory(text: str) -> str:
    """Check whether the data is in a directory whose name is an untrimmed form of `text`.

    If so, return an error message with the command that moves it. Otherwise, return nothing.
    """
    meant = Path(trimmed(text))
    stray = Path(text) if Path(text) != meant and os.path.isdir(text) else _lookalike(meant)
    if stray is None:
        return ""
    old, new = _shell_word(stray), _shell_word(meant)
    problem = f"the directory {str(stray)!a} may hold live tickets, but the name is {str(meant)!a}"
    if not os.path.lexists(meant):
        return f"{problem}\n  try: mv {old} {new}"
    # The stray directory may be inside the other one, so it has to move out first.
    return (
        f"{problem}, which exists too. Keep the one that the server used last; this command keeps"
        f" the first\n  try: mv {old} {new}.moved && mv {new} {new}.unused && mv {new}.moved {new}"
    )


def _lookalike(meant: Path) -> Path | None:
    """Return a directory that an env file created before it was corrected, if `meant` is unused."""
    with suppress(OSError):
        if not meant.is_dir() or not any(meant.iterdir()):
            for other in meant.parent.iterdir():
                if other.name != meant.name == unwrapped(other.name) and other.is_dir():
                    return other
    return None


def _shell_word(path: Path) -> str:
    """Quote a path for any POSIX shell, without printing its invisible characters."""

    def spelled(character: str) -> str:
        octal = "".join(f"\\{byte:03o}" for byte in os.fsencode(character))
        return f"'\"$(printf '{octal}')\"'"

    # A command substitution would drop a newline, so that one stays as it is.
    word = shlex.quote(str(path.absolute()))
    return "".join(c if c.isprintable() or c == "\n" else spelled(c) for c in word)


def repaired(text: str, parse: Callable[[str], object], example: str) -> str | None:
    """Return a valid way to write the value that an invalid text means, if it is evident."""
    for guess in _guesses(text, example):
        with suppress(ValueError):
            parse(guess)
            return guess
    return None


def _guesses(text: str, example: str) -> Iterator[str]:
    yield (text := unwrapped(text))
    # A lone `M` may mean months.
    if not re.fullmatch(r"[\d.,\s]+M", text):
        text = text.lower()
    yield text
    yield re.sub(r"(?<=\d),(?=\d\d?(?!\d))", ".", text)
    if re.fullmatch(r"\d{1,3}([,. ]\d{3})+", text):
        yield re.sub(r"\D", "", text)
    if re.fullmatch(r"[\d.]+", text) and ":" not in example:
        yield text + "s"
    if unfinished := re.fullmatch(r".*\d\s*([dhm])\s*\d+", text):
        yield text + _NEXT_UNIT[unfinished[1]]
    if weeks := re.fullmatch(r"(\d{1,3})\s*(w|weeks?)", text):
        yield f"{7 * int(weeks[1])}d"
    if address := re.fullmatch(r"([\d.]+):(\d+)", example):
        if port := re.fullmatch(r":?(\d+)", text):
            yield f"{address[1]}:{port[1]}"
        elif re.fullmatch(r"[\d.]+|localhost|\[.*\]|.+\..+", text):
            yield f"{text}:{address[2]}"
