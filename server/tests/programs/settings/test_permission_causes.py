"""Tests that a refusal names the file, the user or the mount that is in the way.

The servers run as the user nobody, so these tests need root.
"""

import os
import pwd
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually

from tests.programs.durable_servers import contents
from tests.programs.marks import starts_none
from tests.programs.released import released_data
from tests.programs.secret_files import SECRET
from tests.programs.servers import Server, run
from tests.programs.tls.certificate_files import TlsFiles, check
from tools.builds.environments import ROOT
from tools.builds.released import RECORDED

pytestmark = pytest.mark.slow

TOOL = [sys.executable, "-m", "ticketing_server.admin"]
DENIED = "can't be read: Permission denied for the user nobody"
SEGMENT = "wal-000000000001"
FILE_SETTINGS = {
    "secret-file": "",
    "access-file": "",
    "http-token-file": "",
    "tls-cert": "",
    "tls-key": "",
    "tls-client-ca": "",
    "admin-secret-file": "admin-",
    "admin-tls-cert": "admin-",
    "admin-tls-key": "admin-",
    "admin-tls-client-ca": "admin-",
    "cluster-secret-file": "peer-",
    "peer-tls-cert": "peer-",
    "peer-tls-key": "peer-",
    "peer-tls-ca": "peer-",
}
"""Each setting, and the prefix of the port that it belongs to."""


@cache
def works(*words: str) -> bool:
    return (
        bool(shutil.which(words[0])) and not subprocess.run(words, capture_output=True).returncode
    )


def as_nobody(command: list[str]) -> list[str]:
    user = pwd.getpwnam("nobody")
    words = ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups"]
    needed = sorted({Path(path).resolve() for path in (sys.base_prefix, sys.prefix, ROOT)})
    words = [*within_reach(needed), *words, *command]
    if not works(*words, "--help"):
        pytest.skip("setpriv and unshare can't run the program as the user nobody")
    return words


def within_reach(folders: list[Path]) -> list[str]:
    """Return words that let any user reach these folders, which may be in root's home.

    In the command's own mount namespace, a closed directory is covered by one with only them in it.
    """
    closed = {up for path in folders for up in path.parents if not up.stat().st_mode & 0o001}
    if not closed:
        return []
    named = list(enumerate((shlex.quote(str(path)) for path in folders), 3))
    steps = [f"exec {fd}<{path}" for fd, path in named]
    for up in sorted(closed, reverse=True):
        steps.append(f"mount -t tmpfs -o mode=755 tmpfs {shlex.quote(str(up))}")
    for fd, path in named:
        steps.append(f"(umask 022; mkdir -p {path}) && mount -c --bind /proc/self/fd/{fd} {path}")
    return ["unshare", "--mount", "sh", "-c", " && ".join([*steps, 'exec "$@"']), "sh"]


def on_read_only(mount: Path, command: list[str]) -> list[str]:
    if not works("unshare", "--mount", "true"):
        pytest.skip("mount namespaces are unavailable")
    script = 'mount --bind "$0" "$0" && mount -o remount,bind,ro "$0" && exec "$@"'
    return ["unshare", "--mount", "sh", "-c", script, str(mount), *command]


@pytest.fixture
def folder() -> Iterator[Path]:
    """A folder of the user nobody, who may not enter those of pytest."""
    if os.geteuid() != 0:
        pytest.skip("only root can run a server as another user, or mount a folder")
    with tempfile.TemporaryDirectory() as name:
        shutil.chown(name, "nobody")
        yield Path(name).resolve()


@pytest.fixture
def data(folder: Path) -> Path:
    """A data directory in which everything belongs to the user nobody."""
    (path := folder / "data").mkdir()
    released_data.unpack(RECORDED[-1], "durable", path, 1)
    for found in (path, *path.iterdir()):
        shutil.chown(found, "nobody")
    return path


def refusals(command: list[str], data: Path) -> list[str]:
    """Return the messages of --check and of a start."""
    words = ["--listen=127.0.0.1:0", "--http-listen=off", f"--data-dir={data}"]
    done = [run(command, *words, "--check"), run(command, *words)]
    assert [each.returncode for each in done] == [4, 4], done
    return [each.stderr for each in done]


def test_roots_backup_in_the_directory_is_no_obstacle(program: list[str], data: Path) -> None:
    (data / "snapshot-2026-12-30.snap").touch(0o600)
    done = run(as_nobody(program), "--listen=127.0.0.1:0", f"--data-dir={data}", "--check")
    assert done.returncode == 0, done.stderr


def grow(command: list[str], data: Path) -> subprocess.CompletedProcess[str]:
    return run(command, "grow", f"--data-dir={data}", "--slots=3", "--slot=0")


def settings_with(name: str, folder: Path) -> dict[str, str]:
    settings = TlsFiles(folder).settings(FILE_SETTINGS[name])
    if name == "access-file":
        (folder / "secret").write_text(SECRET)
        settings["secret-file"] = str(folder / "secret")
    if name not in settings:
        (folder / "file").write_text("default *" if name == "access-file" else SECRET)
        settings[name] = str(folder / "file")
    for path in folder.iterdir():
        path.chmod(0o644)
    return settings


@pytest.mark.parametrize("name", FILE_SETTINGS)
def test_an_unreadable_file(program: list[str], folder: Path, name: str) -> None:
    settings = settings_with(name, folder)
    cause = f"{DENIED} (the file belongs to root:root and has mode 640)"
    no_own_token = {"TICKETING_HTTP_TOKEN_FILE": ""}
    with_ready_file = settings | {"ready-file": f"{folder}/ready"}
    with Server(as_nobody(program), env=no_own_token, **with_ready_file) as server:
        os.chmod(settings[name], 0o640)
        server.send_signal(signal.SIGHUP)
        eventually(lambda: "reload_failed" in server.log, "the reload fails")
        assert cause in server.log
    done = check(as_nobody(program), settings)
    assert done.returncode == 2
    assert f": --{name}: '{settings[name]}' {cause}" in done.stderr.replace('"', "'")


def test_a_directory_on_the_way_is_named(program: list[str], folder: Path) -> None:
    (closed := folder / "closed").mkdir(0o700)
    (closed / "inner").mkdir()
    (closed / "inner/secret").write_text(SECRET)
    (folder / "link").symlink_to(closed / "inner/secret")
    cause = f"{DENIED} (the directory {closed} belongs to root:root and has mode 700)"
    for name, path in (
        ("secret-file", closed / "inner/secret"),
        ("secret-file", folder / "link"),
        ("data-dir", closed / "inner"),
    ):
        done = check(as_nobody(program), {name: str(path)})
        assert (done.returncode, cause in done.stderr) == (2, True), done.stderr


def test_a_closed_folder_is_named_on_renewal(program: list[str], folder: Path) -> None:
    words = ["certificates", str(folder / "closed/tls"), "--host=a"]
    (folder / "closed").mkdir(0o700)
    assert run(program, *words).returncode == 0
    done = run(as_nobody(program), *words, "--renew")
    assert (done.returncode, "Permission denied" in done.stderr) == (2, True), done.stderr


def test_an_unreadable_authority_is_named_on_renewal(program: list[str], folder: Path) -> None:
    words = ["certificates", str(folder), "--host=a"]
    assert run(program, *words).returncode == 0
    done = run(as_nobody(program), *words, "--renew")
    assert (done.returncode, f"ca.key' {DENIED}" in done.stderr.replace('"', "'")) == (2, True)


@starts_none
@pytest.mark.parametrize("flag", ["secret-file", "tls-ca", "tls-key", "snapshot"])
def test_the_admin_command_names_an_unreadable_file(folder: Path, flag: str) -> None:
    files = TlsFiles(folder)
    for readable in (files.cert, files.ca):
        readable.chmod(0o644)
    files.key.chmod(0o600)
    words = [f"--address=unix:{folder}/socket", f"--{flag}={files.key}", "status"]
    if flag == "tls-key":
        words[:0] = [f"--tls-cert={files.cert}", f"--tls-ca={files.ca}"]
    if flag == "snapshot":
        words = ["restore", f"--snapshot={files.key}", f"--data-dir={folder}/data"]
    done = run(as_nobody(TOOL), *words)
    assert done.returncode == 2
    assert f": --{flag}: '{files.key}' {DENIED}" in done.stderr


@pytest.mark.parametrize(
    ("name", "mode"), [("lock", 0o600), ("identity", 0o600), (SEGMENT, 0o600), (SEGMENT, 0o644)]
)
def test_a_file_of_root_in_the_directory(
    program: list[str], data: Path, name: str, mode: int
) -> None:
    os.chown(data / name, 0, 0)
    (data / name).chmod(mode)
    offline = grow(as_nobody(TOOL), data)
    assert offline.returncode == 5
    for text in (offline.stderr, *refusals(as_nobody(program), data)):
        assert f"the user nobody (the file {data / name} belongs to root:root" in text
    (advice,) = re.findall("as root, run: (.*)", text)
    subprocess.run(shlex.split(advice), check=True)
    assert check(as_nobody(program), {"data-dir": str(data)}).returncode == 0


def test_a_directory_of_root(program: list[str], data: Path) -> None:
    os.chown(data, 0, 0)
    data.chmod(0o700)
    for text in refusals(as_nobody(program), data):
        assert f"nobody (the directory {data} belongs to root:root and has mode 700)" in text


@pytest.mark.parametrize("has_lock", [True, False])
def test_a_read_only_mount(program: list[str], folder: Path, data: Path, has_lock: bool) -> None:
    if not has_lock:
        (data / "lock").unlink()
    before = contents(folder)
    offline = grow(on_read_only(folder, TOOL), data)
    assert offline.returncode == 5
    for text in (offline.stderr, *refusals(on_read_only(folder, program), data)):
        assert f"{folder} is mounted read-only" in text
        assert "owner" not in text
    assert contents(folder) == before


@pytest.mark.parametrize("name", ["missing", "."])
def test_a_new_directory(program: list[str], folder: Path, name: str) -> None:
    (parent := folder / "parent").mkdir()
    parent.chmod(0o755)
    for prefixed, cause in (
        (on_read_only(parent, program), f"{parent} is mounted read-only"),
        (as_nobody(program), f"nobody (the directory {parent} belongs to root:root"),
    ):
        done = run(prefixed, "--listen=127.0.0.1:0", f"--data-dir={parent / name}")
        assert (done.returncode, cause in done.stderr) == (4, True), done.stderr
        # An image is checked without its volume.
        done = check(prefixed, {"data-dir": str(parent / name)})
        assert (done.returncode, cause in done.stderr) == (0, True), done.stderr


@pytest.mark.parametrize(
    ("folder_mode", "socket_mode", "cause"),
    [
        (0o1777, 0o600, "(the socket belongs to root:root and has mode 600); if no server uses"),
        (0o1777, 0o666, "(the socket belongs to root:root and has mode 666); if no server uses"),
        (0o755, None, "(the directory {folder} belongs to root:root and has mode 755); give"),
        (0o700, None, "(the directory {folder} belongs to root:root and has mode 700); give"),
    ],
    ids=["closed-socket", "open-socket", "unwritable-folder", "closed-folder"],
)
def test_an_admin_socket_that_is_not_allowed(
    program: list[str], folder: Path, folder_mode: int, socket_mode: int | None, cause: str
) -> None:
    os.chown(folder, 0, 0)
    folder.chmod(folder_mode)
    path = folder / "admin"
    if socket_mode is not None:
        with socket.socket(socket.AF_UNIX) as dead:
            dead.bind(str(path))
        path.chmod(socket_mode)
    words = ("--listen=127.0.0.1:0", "--http-listen=off", "--data-dir=off", "--check")
    done = run(as_nobody(program), *words, f"--admin-listen=unix:{path}")
    assert done.returncode == 3
    assert f"Permission denied for the user nobody {cause.format(folder=folder)}" in done.stderr
