"""Tests the admin command with wrong words, and with servers that are silent or die."""

import socket
import threading
from pathlib import Path

import pytest
from ticketing_server.admin.cli.errors import DIRECTORY, NO_ANSWER, USAGE

from tests.programs.admin_tool import PYTHON_TOOL, Tool
from tests.programs.marks import only_python


def test_wrong_arguments_are_refused_in_one_line(tool: Tool) -> None:
    assert tool.refusal(USAGE).startswith("the following arguments are required: COMMAND; try:")
    assert "invalid choice: 'statu'" in tool.refusal(USAGE, "statu")
    assert tool.refusal(USAGE, "force-release", "k", "-5").endswith(
        f"; try: {tool.in_hints()} force-release --help"
    )
    assert tool.refusal(USAGE, "status", "--timeout", "soon") == (
        "argument --timeout: must be a duration with its unit (ms, s, m, h, d) (got 'soon'); try:"
        f" {tool.in_hints()} status --help"
    )
    assert "(got 'here': " in tool.refusal(USAGE, "status", "--address", "here")


@pytest.mark.parametrize(
    "url", ["http://127.0.0.1:5229", "https://[::1]:5229/", "grpc://localhost"]
)
def test_an_address_that_is_a_url_is_named_as_such(tool: Tool, url: str) -> None:
    said = tool.refusal(USAGE, "status", "--address", url)
    assert said.endswith(f"(got '{url}': it is a URL; write only its host and port)")


def test_a_server_that_does_not_answer_is_given_up(tool: Tool) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        where = f"127.0.0.1:{silent.getsockname()[1]}"
        text = tool.refusal(NO_ANSWER, "status", "--address", where, "--timeout", "200ms")
        assert text == (
            f"{where} did not answer within 0.2 s; the server may be suspended or busy; try:"
            " --timeout 60s"
        )


@only_python("Its server speaks gRPC. test_transports.py has one that speaks Connect.")
def test_a_server_that_dies_during_a_call() -> None:
    def die_after_the_request(listener: socket.socket) -> None:
        with listener:
            listener.accept()[0].close()  # The first connection tries the Connect protocol.
            connection, _ = listener.accept()
        with connection:
            connection.sendall(b"\0\0\0\4\0\0\0\0\0")  # An empty HTTP/2 SETTINGS frame.
            received = b""
            while b"/Drain" not in received and (data := connection.recv(4096)):
                received += data

    listener = socket.create_server(("127.0.0.1", 0))
    where = f"127.0.0.1:{listener.getsockname()[1]}"
    dying = threading.Thread(target=die_after_the_request, args=(listener,), daemon=True)
    dying.start()
    assert PYTHON_TOOL.refusal(NO_ANSWER, "drain", "--address", where) == (
        f"{where} went away before it finished answering, so the command may or may not have"
        " taken effect; check the server's log"
    )
    dying.join()


def test_an_empty_prefix_is_refused(tool: Tool) -> None:
    assert "1 to 128 bytes of a key" in tool.refusal(USAGE, "release-prefix", "", "--yes")


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        ([], 4, "is not a data directory"),
        (["--slots", "1"], 2, "--slots must be 3 or 5"),
        (["--slot", "3"], 2, "--slot must be lower"),
    ],
)
def test_grow_refuses_bad_input_and_touches_nothing(
    tool: Tool,
    words: list[str],
    code: int,
    said: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert tool.run(["grow", "--data-dir", str(tmp_path), *words]) == code
    assert said in capsys.readouterr().err
    assert not any(tmp_path.iterdir())


def test_tokens_must_still_fit_a_signed_column(
    tool: Tool, capsys: pytest.CaptureFixture[str]
) -> None:
    assert tool.run(["recover", "--data-dir", "d", "--tokens-above", str((1 << 63) - 1)]) == 2
    assert "--tokens-above: must be a token from 0 to" in capsys.readouterr().err


def test_a_file_that_is_not_a_backup_is_refused(tool: Tool, tmp_path: Path) -> None:
    path, to = tmp_path / "backup", str(tmp_path / "to")
    words = ("restore", "--snapshot", str(path), "--data-dir", to)
    beginning = f"--snapshot must be a file from `{tool.name} snapshot` (got {str(path)!a}"
    missing = tool.refusal(USAGE, *words)
    assert missing == f"--snapshot: {str(path)!a} can't be read: No such file or directory"
    path.write_bytes(b"something else")
    other = tool.refusal(DIRECTORY, *words)
    assert other.startswith(beginning)
    assert other.endswith("header doesn't match)")
    assert not Path(to).exists()
