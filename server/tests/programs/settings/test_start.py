"""Tests exit codes, signals, the ready file, the banner and reloads."""

import json
import os
import re
import select
import shlex
import shutil
import signal
import socket
import ssl
import subprocess
import sys
from contextlib import closing
from importlib.util import find_spec
from pathlib import Path
from urllib.request import urlopen

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server import __version__
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.session_v3 import FINGERPRINT_STANDALONE
from ticketing_server.settings.table import SETTINGS
from ticketing_server.testing import STOP_TIMEOUT_S, Certificates, ServerBroken, make_certificates

from tests.plain_client import PlainClient
from tests.programs.admin_tool import PYTHON_TOOL, at
from tests.programs.marks import only_python
from tests.programs.servers import ADMIN, CONSOLE, PYTHON, Server, program_name, run

SECRET = "0123456789abcdef0123456789abcdef"
CONSOLE_SCRIPT = (
    "import sys; from importlib.metadata import entry_points;"
    " (script,) = entry_points(group='console_scripts', name='ticketing-server');"
    " sys.exit(script.load()())"
)
IN_USE, IN_USE_IN_MUSL = "Address already in use", "Address in use"


class TestExitCodes:
    @only_python("test_ticketingd.py has ticketingd's words.")
    @pytest.mark.parametrize("words", [["-m", "ticketing_server"], ["-c", CONSOLE_SCRIPT]])
    def test_arrive_at_the_shell(self, words: list[str]) -> None:
        done = subprocess.run(
            [sys.executable, *words, "--keepalive", "5"],
            capture_output=True,
            text=True,
            timeout=WAIT_S,
            check=False,
        )
        assert done.returncode == 2
        assert done.stderr.startswith("ticketing-server: --keepalive must be ")

    @only_python("test_ticketingd.py has ticketingd's words.")
    def test_2_for_a_wrong_value_in_one_line_and_a_command(self, program: list[str]) -> None:
        done = run(program, "--keepalive", "5")
        assert done.returncode == 2
        assert done.stderr == (
            "ticketing-server: --keepalive must be a duration in whole seconds, from 1s to 1h"
            " (got '5')\n  try: ticketing-server --keepalive 5s\n"
        )

    @only_python("test_ticketingd.py has ticketingd's words.")
    def test_2_for_an_unknown_or_abbreviated_flag(self, program: list[str]) -> None:
        for words, said in [
            (("--no-such", "5s"), "'--no-such' is not a flag\n"),
            (("--keep-alive", "5s"), "'--keep-alive' is not a flag; did you mean --keepalive?"),
            (("--keepaliv=5s",), "'--keepaliv=5s' is not a flag; did you mean --keepalive?"),
            (("start",), "'start' is not a flag\n"),
            (("--keepalive",), "argument --keepalive: expected one argument"),
        ]:
            done = run(program, *words)
            assert done.returncode == 2
            assert done.stderr.startswith(f"ticketing-server: {said}")
            assert done.stderr.endswith("  try: ticketing-server --help\n")

    def test_2_for_tls_files_that_can_t_be_used(self, program: list[str]) -> None:
        done = run(
            program, "--listen=127.0.0.1:0", "--tls-cert=/no/cert.pem", "--tls-key=/no/key.pem"
        )
        assert done.returncode == 2
        assert (
            "--tls-cert: '/no/cert.pem' can't be read: No such file or directory"
            in done.stderr.replace('"', "'")
        )
        assert "Traceback" not in done.stderr

    def test_2_for_a_ready_file_that_can_t_be_written(
        self, program: list[str], tmp_path: Path
    ) -> None:
        socket_path, folder = tmp_path / "socket", tmp_path / "folder"
        folder.mkdir()
        done = run(
            program,
            "--listen",
            f"unix:{socket_path}",
            "--http-listen",
            "off",
            "--ready-file",
            str(folder),
        )
        assert done.returncode == 2
        assert (
            f"--ready-file must be a file, not a directory (got '{folder}')"
            in done.stderr.replace('"', "'")
        )
        assert "is ready" not in done.stderr
        assert list(tmp_path.iterdir()) == [folder]

    @pytest.mark.parametrize("flag", ["--listen", "--listen-v3", "--http-listen"])
    def test_3_where_somebody_listens_already(self, program: list[str], flag: str) -> None:
        if flag == "--listen-v3" and program != PYTHON:
            pytest.skip("ticketingd doesn't speak version 3")
        with socket.create_server(("127.0.0.1", 0)) as taken:
            address = f"127.0.0.1:{taken.getsockname()[1]}"
            flags = {"--listen": "127.0.0.1:0", "--http-listen": "off", flag: address}
            arguments = ["--data-dir=off", *(part for pair in flags.items() for part in pair)]
            for extra in ((), ("--check",)):
                done = run(program, *arguments, *extra)
                assert done.returncode == 3
                said, advice = done.stderr.splitlines()
                assert said.replace(IN_USE_IN_MUSL, IN_USE).startswith(
                    f"{program_name(program)}: {flag} {address}: {IN_USE}"
                )
                assert f"{flag} 127.0.0.1:0" in advice or "port 0 picks" in advice

    def test_no_port_is_advised_where_a_path_is_taken(
        self, program: list[str], tmp_path: Path
    ) -> None:
        path = tmp_path / "file"
        path.write_text("not a socket")
        done = run(
            program, f"--listen=unix:{path}", "--data-dir=off", "--http-listen=off", "--check"
        )
        assert done.returncode == 3
        (said,) = done.stderr.splitlines()
        assert said.startswith(f"{program_name(program)}: --listen unix:{path}: a file that")

    def test_3_for_a_name_that_does_not_resolve(self, program: list[str]) -> None:
        # glibc refuses a name that begins with a hyphen, without asking a name server.
        done = run(
            program,
            "--listen=-no-such-host.invalid:0",
            "--allow-plaintext=on",
            TICKETING_SECRET=SECRET,
        )
        assert done.returncode == 3
        assert "--listen -no-such-host.invalid:0: " in done.stderr

    def test_0_after_a_drain(self, program: list[str]) -> None:
        with Server(program) as server, PlainClient(server.address) as client:
            server.send_signal(signal.SIGTERM)
            assert client.read_frame() == (c.REPLY_LEADER, b"")
            assert client.read_frame() == (0, b"")
            client.close()
            assert server.wait() == 0
            assert server.log.endswith(" info stopped\n")

    @pytest.mark.needs_proc
    def test_0_without_standard_streams(self, program: list[str], tmp_path: Path) -> None:
        """If a daemon's standard streams are closed, no socket may reuse their descriptors."""
        ready = tmp_path / "ready"
        script = f"exec {shlex.join(program)} --listen 127.0.0.1:0"
        process = subprocess.Popen(["sh", "-c", f"{script} --ready-file {ready} <&- >&- 2>&-"])
        try:
            eventually(ready.exists, "the server was to start")
            for number in range(3):
                assert os.readlink(f"/proc/{process.pid}/fd/{number}") == os.devnull
        finally:
            process.terminate()
        assert process.wait(STOP_TIMEOUT_S) == 0

    @staticmethod
    def delay_the_shutdown(client: PlainClient) -> None:
        """Send requests, and never read the replies."""
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
        client.socket.setblocking(False)
        pings = (bytes([c.OP_PING, 0, 8]) + bytes(8)) * 10_000
        rest = b""
        while select.select([], [client.socket], [], 2.0)[1]:
            rest = rest or pings
            rest = rest[client.socket.send(rest) :]

    @pytest.mark.slow
    def test_a_second_signal_ends_at_once(self, program: list[str]) -> None:
        with Server(program) as server, PlainClient(server.address) as client:
            self.delay_the_shutdown(client)
            server.send_signal(signal.SIGTERM)
            eventually(lambda: " info draining" in server.log, "a drain was to begin")
            server.send_signal(signal.SIGTERM)
            assert server.wait() == -signal.SIGTERM
            assert "stopped" not in server.log

    @pytest.mark.slow
    def test_the_first_signal_after_a_drain_is_no_second_one(self, program: list[str]) -> None:
        with Server(program, **ADMIN) as server:
            with PlainClient(server.address) as client:
                self.delay_the_shutdown(client)
                PYTHON_TOOL.output("drain", *at(server))
                server.logs(" info draining")
                server.send_signal(signal.SIGTERM)
            assert server.wait() == 0
            assert server.log.endswith(" info stopped\n")


class TestSubcommands:
    def test_secret(self, program: list[str]) -> None:
        first, second = run(program, "secret"), run(program, "secret")
        assert first.returncode == second.returncode == 0
        assert len(first.stdout.strip()) >= 43
        assert first.stdout != second.stdout
        started = run(
            program, "--check", "--listen", "127.0.0.1:0", TICKETING_SECRET=first.stdout.strip()
        )
        assert started.returncode == 0

    def test_check_says_that_it_would_start_and_leaves_nothing(
        self, program: list[str], tmp_path: Path
    ) -> None:
        path = tmp_path / "socket"
        done = run(
            program, "--check", f"--listen=unix:{path}", "--data-dir=off", "--http-listen=off"
        )
        assert (done.returncode, done.stdout) == (0, f"{program_name(program)} would start\n")
        assert not path.exists()

    @only_python("test_ticketingd.py has ticketingd's words.")
    def test_print_settings_shows_every_setting_and_no_secret(self, program: list[str]) -> None:
        env = {"TICKETING_SECRET": SECRET, "TICKETING_MAX_LEASE": "1h"}
        done = run(program, "--print-settings", "--data-dir=off", "--keepalive", "7s", **env)
        assert done.returncode == 0
        rows = {line.split()[0]: line.split()[1:] for line in done.stdout.splitlines()}
        assert set(rows) == {setting.name for setting in SETTINGS} | {"secrets"}
        assert rows["keepalive"] == ["7s", "flag"]
        assert rows["max-lease"] == ["1h", "env"]
        assert rows["listen"] == ["127.0.0.1:5225", "default"]
        assert rows["secrets"] == ["default", "env"]
        assert SECRET not in done.stdout

    @only_python("test_ticketingd.py has ticketingd's words.")
    def test_version_and_help(self, program: list[str]) -> None:
        assert run(program, "--version").stdout.strip() == __version__
        text = run(program, "--help").stdout
        for setting in SETTINGS:
            assert setting.flag in text


class TestStart:
    def test_the_banner_shows_the_addresses_the_restart_grace_and_who_may_connect(
        self, program: list[str]
    ) -> None:
        with Server(program, **CONSOLE, restart_grace="2m") as server:
            eventually(lambda: "  console " in server.log, "the banner was to be written")
            log = server.log
            assert server.url in log
            assert f"{server.http_url}/" in log
            assert "a restart forgets tickets and queues; grants nothing for the first 2m" in log
            assert "none: every program on this machine" in log

    @only_python("ticketingd doesn't speak version 3.")
    def test_it_prints_the_fingerprint_that_clients_of_version_3_need(
        self, program: list[str]
    ) -> None:
        with Server(program, listen_v3="127.0.0.1:0") as server:
            eventually(lambda: "  console " in server.log, "the banner was to be written")
            assert f"fingerprint {FINGERPRINT_STANDALONE.hex()}\n" in server.log

    @only_python("ticketingd comes without the client.")
    @pytest.mark.skipif(find_spec("ticketing") is None, reason="the Python client is not installed")
    @pytest.mark.parametrize("secret_line", ["", SECRET, f"named {SECRET}"])
    def test_the_line_to_paste_takes_a_lock(
        self, program: list[str], secret_line: str, tmp_path: Path
    ) -> None:
        settings = {}
        if secret_line:
            (tmp_path / "a secret").write_text(f"{secret_line}\nold {SECRET[::-1]}\n")
            settings["secret_file"] = str(tmp_path / "a secret")
        with Server(program, **settings) as server:
            eventually(lambda: "  console " in server.log, "the banner was to be written")
            (line,) = re.findall(r"^  try it +(.*)$", server.log, re.MULTILINE)
            done = subprocess.run(
                ["sh", "-c", line],
                env={**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
                capture_output=True,
                text=True,
                timeout=WAIT_S,
                check=False,
            )
            assert done.returncode == 0, done.stderr
            assert "first-lock" in done.stdout
            assert done.stderr == ""

    def test_json_logs_are_json_throughout(self, program: list[str]) -> None:
        with Server(program, SECRET, log_format="json") as server:
            eventually(lambda: server.log.endswith("\n"), "a line was to be written")
            (line,) = server.log.splitlines()
            started = json.loads(line)
            assert started["event"] == "started"
            assert started["url"] == server.url
            assert started["secrets"] == ["default"]
            assert SECRET not in line

    def test_several_addresses_and_the_ready_file(self, program: list[str], tmp_path: Path) -> None:
        unix, ready = tmp_path / "socket", tmp_path / "ready"
        with Server(
            program, listen=f"127.0.0.1:0,[::1]:0,unix:{unix}", ready_file=str(ready)
        ) as server:
            assert len(server.values("listen")) == 3
            assert server.values("pid") == [str(server.pid)]
            for where in (server.address, str(unix)):
                with PlainClient(where) as client:
                    client.ping()
            host, _, port = server.values("listen")[1].rpartition(":")
            with PlainClient((host.strip("[]"), int(port))) as client:
                client.ping()
            assert ready.exists()
        assert not ready.exists()
        assert not unix.exists()

    @only_python("ticketingd has one event loop.")
    @pytest.mark.parametrize("loop", ["asyncio", "auto"])
    def test_probes_on_each_loop(self, program: list[str], loop: str) -> None:
        with Server(program, loop=loop) as server:
            for path in ("/healthz", "/readyz", "/status", "/metrics", "/"):
                with urlopen(server.http_url + path, timeout=WAIT_S) as answer:
                    assert answer.status == 200

    def test_systemd_is_told(self, program: list[str], tmp_path: Path) -> None:
        path = tmp_path / "notify"
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.bind(str(path))
            manager.settimeout(STOP_TIMEOUT_S)
            with Server(program, env={"NOTIFY_SOCKET": str(path)}) as server:
                assert manager.recv(100).startswith(b"READY=1")
                server.send_signal(signal.SIGHUP)
                assert manager.recv(100).startswith(b"RELOADING=1\nMONOTONIC_USEC=")
                assert manager.recv(100).startswith(b"READY=1")
                server.send_signal(signal.SIGTERM)
                assert manager.recv(100).startswith(b"STOPPING=1")


class TestReload:
    def test_sighup_takes_new_secrets_and_a_broken_file_changes_nothing(
        self, program: list[str], tmp_path: Path
    ) -> None:
        path = tmp_path / "secrets"
        path.write_text(f"old {SECRET}\n")
        with Server(program, secret_file=str(path)) as server:
            kept = PlainClient(server.address, SECRET)
            path.write_text(f"new {SECRET[::-1]}\nold {SECRET}\n")
            server.send_signal(signal.SIGHUP)
            eventually(lambda: "names=new,old" in server.log, "a reload was to be logged")
            for secret in (SECRET, SECRET[::-1]):
                PlainClient(server.address, secret, client_id=2).close()
            path.write_text(f"short:exact hunter2\nold {SECRET}\n")
            server.send_signal(signal.SIGHUP)
            eventually(lambda: "names=short,old" in server.log, "the next one")
            assert "the secret 'short' is shorter than 16 bytes" in server.log
            assert "hunter2" not in server.log
            path.write_text("not/a/name hidden-hidden\n")
            server.send_signal(signal.SIGHUP)
            eventually(lambda: "reload_failed what=secrets" in server.log, "and its failure")
            assert "hidden" not in server.log
            PlainClient(server.address, SECRET, client_id=2).close()
            kept.ping()
            path.write_text(f"new {SECRET[::-1]}\n")
            server.send_signal(signal.SIGHUP)
            eventually(lambda: "names=new\n" in server.log, "and the next one")
            with PlainClient(server.address, hello=False) as refused:
                assert refused.say_hello(SECRET, "test", 3)[0] == c.REPLY_ERROR
            assert kept.read_frame() == (0, b"")
            kept.close()

    @pytest.mark.slow
    def test_tls_files_that_change_are_taken_and_connections_kept(
        self, program: list[str], tmp_path: Path
    ) -> None:
        sets = [make_certificates(_make_folder(tmp_path / name)) for name in ("first", "second")]
        cert, key, ca = (tmp_path / name for name in ("cert.pem", "key.pem", "ca.pem"))

        def install(made: Certificates) -> None:
            for source, target in ((made.server_cert, cert), (made.server_key, key), (made.ca, ca)):
                shutil.copy(source, target.with_suffix(".part"))
                target.with_suffix(".part").replace(target)

        def accepted(made: Certificates) -> bool:
            context = ssl.create_default_context(cafile=made.ca)
            context.load_cert_chain(made.client_cert, made.client_key)
            try:
                PlainClient(server.address, tls=context, client_id=2).close()
            except ssl.SSLError, ConnectionError:
                return False
            return True

        first, second = sets
        install(first)
        with Server(program, tls_cert=str(cert), tls_key=str(key), tls_client_ca=str(ca)) as server:
            assert server.url.startswith("ticketings://")
            context = ssl.create_default_context(cafile=first.ca)
            context.load_cert_chain(first.client_cert, first.client_key)
            kept = PlainClient(server.address, tls=context)
            assert not accepted(second)
            install(second)
            eventually(lambda: accepted(second), "the new certificates were to be taken")
            assert not accepted(first)
            kept.ping()
            kept.close()
            install(first)
            server.send_signal(signal.SIGHUP)
            eventually(lambda: accepted(first), "and those of before, on a signal")
            key.write_text("broken")
            server.send_signal(signal.SIGHUP)
            eventually(lambda: "reload_failed what=tls" in server.log, "a failure is logged")
            assert accepted(first)


def _make_folder(folder: Path) -> Path:
    folder.mkdir()
    return folder


@pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root")
def test_localhost_needs_no_ipv6(program: list[str], tmp_path: Path) -> None:
    """The machine has IPv6 turned off, but its hosts file still lists ::1."""
    hosts = tmp_path / "hosts"
    hosts.write_text("::1 localhost\n127.0.0.1 localhost\n")
    script = (
        f"mount --bind {shlex.quote(str(hosts))} /etc/hosts && ip link set lo up"
        ' && ip -6 address flush dev lo && exec "$@"'
    )
    more = {"admin_listen": "localhost:5229"} if program == PYTHON else {}

    def server_at(listen: str) -> closing[Server]:
        server = Server(program, listen=listen, http_listen="localhost:5228", **more)
        server.program = ["unshare", "--net", "--mount", "sh", "-c", script, "sh", *program]
        return closing(server)

    with server_at("localhost:5225") as server:
        server.start()
        assert server.values("listen") == ["127.0.0.1:5225"]
    cause = "assign requested|Address not available"
    with server_at("[::1]:5225") as server, pytest.raises(ServerBroken, match=cause):
        server.start()
