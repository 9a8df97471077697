"""Tests that the commands name the real cause of an error."""

import errno
import os
import socket
import subprocess
import sys

import pytest
from ticketing_server import cli, serve
from ticketing_server.admin.cli import over_grpc
from ticketing_server.admin.cli.command import main
from ticketing_server.admin.cli.target import Target
from ticketing_server.settings.addresses import Address


@pytest.mark.parametrize(
    "error", [socket.gaierror(-2, "Name not known"), OSError(errno.EMFILE, "Too many open files")]
)
def test_only_a_refused_connection_means_that_no_server_listens(
    error: OSError, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(address: Address, timeout_s: float) -> None:
        raise error

    monkeypatch.setattr(over_grpc, "_probe", fail)
    text = str(over_grpc._unreachable(Target(Address("127.0.0.1", 1)), None, "failed to connect"))
    assert f"({error.strerror})" in text
    assert "start the server" not in text


def test_a_broken_package_is_not_called_missing(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    class Broken:
        def find_spec(self, name: str, *more: object) -> None:
            if name.endswith(".online"):
                raise ImportError("libstdc++.so.6: cannot open shared object file")

    monkeypatch.delitem(sys.modules, "ticketing_server.admin.cli.online", raising=False)
    monkeypatch.delattr("ticketing_server.admin.cli.online", raising=False)
    monkeypatch.setattr(sys, "meta_path", [Broken(), *sys.meta_path])
    assert main(["status"]) == 2
    said = capsys.readouterr().err
    assert "libstdc++.so.6" in said
    assert "not installed" not in said


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs /dev/full")
def test_a_full_disk_under_the_output_is_no_bug() -> None:
    with open("/dev/full", "w") as full:
        command = [sys.executable, "-m", "ticketing_server", "secret"]
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    said = "ticketing-server: the secret can't be written: No space left on device\n"
    assert (done.returncode, done.stderr) == (5, said)


def test_an_os_error_is_not_reported_as_a_bug_or_a_port_in_use(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def fail(*arguments: object) -> None:
        raise OSError(errno.ENOMEM, "Cannot allocate memory")

    monkeypatch.setattr(serve.Server, "prepare", fail)
    assert cli.main(["--check", "--listen", "127.0.0.1:0"]) == 1
    monkeypatch.setattr(over_grpc, "_credentials", fail)
    assert main(["status", "--tls"]) == 1
    said = capsys.readouterr().err
    assert said.count("the operating system reports an error: [Errno 12] Cannot allocate") == 2
    assert "bug" not in said
