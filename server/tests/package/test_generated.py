"""Checks that the generated files are up to date."""

from pathlib import Path

from tools.generate import server_files as generated


def test_the_messages_are_those_of_the_proto_file(tmp_path: Path) -> None:
    stale = [path.name for path, text in generated.messages(tmp_path) if path.read_text() != text]
    assert not stale, generated.ADVICE
