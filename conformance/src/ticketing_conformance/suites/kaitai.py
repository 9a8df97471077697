"""Checks recorded streams with a second decoder, which Kaitai generates from the spec.

This decoder shares no code with the spec's codec, but must find the same frames and values in every
valid stream. The check needs Node.js and Kaitai's Python runtime.
"""

import hashlib
import importlib.util
import os
import shutil
import subprocess
from pathlib import Path
from types import ModuleType
from typing import Any

from ticketing_spec import kaitai
from ticketing_spec.codec import Holder, Malformed, encode_holders

from ticketing_conformance.runner import Outcome
from ticketing_conformance.script.context import Capture
from ticketing_conformance.streams import Fields, cut, read_stream

INSTALL_SECONDS = 300.0
MODULE = "ticketing_kaitai"


class KaitaiBroken(Exception):
    """The Kaitai description can't be compiled, or its parser disagrees with the spec's codec."""


def compile_parser(folder: Path) -> Path:
    """Compile the Kaitai description to a Python module, and return the module's path.

    The module is cached until the description changes. Temporary files go in `folder`. Raises
    kaitai.ToolMissing if a required tool is missing, or KaitaiBroken if compilation fails.
    """
    digest = hashlib.sha256(kaitai.KSY.read_bytes()).hexdigest()[:16]
    made = kaitai.TOOLS / "node_modules" / ".cache" / f"ticketing-{digest}.py"
    if made.exists():
        return made
    _install_compiler()
    try:
        module = kaitai.compile_parser(folder)
    except ValueError as error:
        raise KaitaiBroken(str(error)) from None
    assert module.__file__ is not None
    made.parent.mkdir(exist_ok=True)
    # Another run may be writing the same file, so write to a temporary file and then rename it.
    new = made.with_suffix(f".{os.getpid()}")
    shutil.copyfile(module.__file__, new)
    new.replace(made)
    return made


def _install_compiler() -> None:
    """Install the Kaitai compiler if it is missing and npm is available."""
    npm = shutil.which("npm")
    if npm is None or (kaitai.TOOLS / "node_modules" / "kaitai-struct-compiler").is_dir():
        return
    command = [npm, "install", "--prefix", str(kaitai.TOOLS), "--ignore-scripts"]
    try:
        done = subprocess.run(
            [*command, "--no-audit", "--no-fund", "--no-package-lock"],
            capture_output=True,
            text=True,
            timeout=INSTALL_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise kaitai.ToolMissing(f"npm did not finish within {INSTALL_SECONDS:g} s") from None
    if done.returncode:
        raise kaitai.ToolMissing(f"npm can't install the compiler: {done.stderr.strip()[-300:]}")


class KaitaiParser:
    """The parser that Kaitai generated from the spec."""

    def __init__(self, path: Path) -> None:
        # Kaitai names the module `ticketing`, which clashes with the Python client's package, so
        # load it under a different name.
        spec = importlib.util.spec_from_file_location(MODULE, path)
        assert spec is not None
        assert spec.loader is not None
        self._module: ModuleType = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(self._module)

    def check(self, captures: list[Capture]) -> int:
        """Compare how Kaitai's parser and the spec's codec decode each valid stream.

        Returns the number of valid streams. Raises KaitaiBroken if the decoders disagree.
        """
        count = 0
        for capture in captures:
            for way, direction in (("up", "client"), ("down", "server")):
                pieces, _ = cut(direction, capture.connection.stream(way).whole())
                data = b"".join(pieces)
                if not data or not capture.framed:
                    continue
                try:
                    frames = read_stream(direction, data)
                except Malformed:
                    continue  # a script sent invalid frames; `check_captures` checks the clients
                where = f"{capture.name}, connection {capture.connection.number}, {way}"
                self.compare(direction, data, frames, where)
                count += 1
        return count

    def compare(
        self, direction: str, data: bytes, frames: list[tuple[str, Fields]], where: str
    ) -> None:
        """Raise KaitaiBroken unless parsing the data yields exactly the given frames."""
        try:
            stream: Any = self._module.Ticketing.from_bytes(data)
            read = self._frames(direction, stream)
        except Exception as error:
            raise KaitaiBroken(f"{where}: Kaitai can't read {data.hex()}: {error}") from None
        if read != frames:
            raise KaitaiBroken(f"{where}: Kaitai reads {read}, the codec {frames}")

    def _frames(self, direction: str, stream: Any) -> list[tuple[str, Fields]]:
        frames: list[tuple[str, Fields]] = []
        half = stream.server if direction == "server" else stream.client
        if direction == "server":
            frames.append(("greeting", _fields(half.greeting)))
        frames += [(frame.op.name, _fields(frame.body)) for frame in half.frames]
        return frames


def _fields(body: Any) -> Fields:
    """Convert a frame parsed by Kaitai to the format that the spec's codec uses."""
    fields: Fields = {}
    for name, value in vars(body).items():
        if name.startswith("_"):
            continue
        if name == "keys":
            fields[name] = [key.key for key in value.keys]
        elif name == "oldest":
            fields[name] = encode_holders(
                Holder(one.token, one.limit, one.remaining_ms, one.label) for one in value.holders
            )
        elif name == "rest":
            continue
        else:
            fields[name] = getattr(value, "value", value)
    return fields


def second_opinion(parser: KaitaiParser | None, outcome: Outcome) -> int:
    """Cross-check a case's recorded streams with the Kaitai parser, if available.

    The case fails if the parser disagrees with the spec's codec. The return value is the number of
    streams checked.
    """
    if parser is None:
        return 0
    try:
        return parser.check(outcome.captures)
    except KaitaiBroken as error:
        outcome.failure = outcome.failure or str(error)
        return 0
