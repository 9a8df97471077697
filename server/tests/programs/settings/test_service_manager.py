"""Tests what the servers do for systemd: priorities for its journal, and a reload that can fail."""

import json
import re
import subprocess
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S

from tests.programs.servers import Server, run
from tests.programs.tls.certificate_files import PREFIXES, TlsFiles

AS_JOURNAL = ["sh", "-c", 'JOURNAL_STREAM=$(stat -L -c %d:%i /proc/$$/fd/2) exec "$@"', "sh"]
"""Names the command's standard error as the journal, as systemd does."""
needs_proc = pytest.mark.skipif(not Path("/proc/self").exists(), reason="only Linux has a journal")


@needs_proc
@pytest.mark.parametrize("style", ["text", "json"])
def test_the_journal_gets_each_lines_priority(
    program: list[str], style: str, tmp_path: Path
) -> None:
    (secret := tmp_path / "secret").write_text("short")
    settings = {"secret_file": str(secret), "log_format": style}
    with Server([*AS_JOURNAL, *program], **settings) as server:
        secret.write_text("")
        server.reload()
        server.logs("reload_failed")
    found = set()
    for priority, text in re.findall(r"(?m)^(?:<(\d)>)?(\{.*|\d{4}-.*)", server.log):
        found.add((priority, json.loads(text)["level"] if style == "json" else text.split()[1]))
    assert found == {("3", "error"), ("4", "warning"), ("6", "info")}


@needs_proc
@pytest.mark.parametrize("flag", ["--no-such-flag", "--listen=192.0.2.1:1"])
def test_every_line_of_a_refusal_is_an_error(program: list[str], flag: str) -> None:
    """The first flag is refused before the log begins, and the second after."""
    words = [
        flag,
        "--allow-plaintext=on",
        "--data-dir=off",
        "--http-listen=off",
        "--log-level=error",
    ]
    secret = {"TICKETING_SECRET": "the-secret-of-the-journal-tests"}
    plain = run(program, *words, **secret).stderr.splitlines()
    assert plain
    marked = run([*AS_JOURNAL, *program], *words, **secret).stderr.splitlines()
    assert marked == [f"<3>{line}" for line in plain]


def test_an_inherited_variable_changes_no_other_log(program: list[str]) -> None:
    with Server(program, "short", env={"JOURNAL_STREAM": "1:2"}) as server:
        server.logs("warning")
    assert not re.search(r"<\d>", server.log)


def check_files(program: list[str], settings: dict[str, str]) -> tuple[int, str]:
    command = [*program, "--check-files", *(f"--{name}={it}" for name, it in settings.items())]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.slow_in_python
@pytest.mark.parametrize("prefix", PREFIXES)
def test_the_files_are_checked_beside_a_running_server(
    program: list[str], prefix: str, tmp_path: Path
) -> None:
    files = TlsFiles(tmp_path)
    (secret := tmp_path / "secret").write_text("the-secret-of-the-reload-tests")
    settings = {"data-dir": f"{tmp_path}/data", "secret-file": str(secret)} | files.settings(prefix)
    with Server(program, **settings) as server:
        settings["listen"] = server.values("listen")[0]
        code, said = check_files(program, settings)
        assert (code, "accepts its settings and files" in said) == (0, True), said

        other_key = files.key.read_text()
        files.write()
        files.key.write_text(other_key)
        code, said = check_files(program, settings)
        assert (code, f"--{prefix}tls-key" in said) == (2, True), said

        # A start would only warn about this certificate, but a reload refuses it.
        files.write(server="purpose=client")
        code, said = check_files(program, settings)
        assert (code, "lacks serverAuth" in said) == (2, True), said

        files.write()
        secret.write_text("")
        code, said = check_files(program, settings)
        assert (code, "no secret" in said) == (2, True), said


def test_a_data_directory_that_is_a_dangling_link_is_named(
    program: list[str], tmp_path: Path
) -> None:
    (tmp_path / "data").symlink_to("unmounted/locks")
    cause = "is a link to unmounted/locks, which doesn't exist"
    assert cause in Server(program, data_dir=f"{tmp_path}/data/").refusal()
    assert (
        cause
        in run(program, "--check", "--listen=127.0.0.1:0", f"--data-dir={tmp_path}/data").stderr
    )
