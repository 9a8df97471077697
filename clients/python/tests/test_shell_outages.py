"""Tests the `ticketing` command and the tooz driver while servers and files come and go."""

import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import ticketing.sync
from rig import Rig, S
from shell import COMMAND, environment, finish, running
from ticketing._cli import holder
from ticketing._cli.requests import RunRequest
from ticketing._options import Options
from ticketing._wire import constants_gen as c
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerProcess, ServerThread, make_certificates, running_cluster
from waiting import LONG, UNIT

OLD, NEW = "the-old-secret-is-long-enough", "the-new-secret-is-long-enough"
type Rotate = Callable[[], None]


@pytest.mark.slow
@pytest.mark.parametrize("words", [("run", "k", "-c", "true"), ("acquire", "k")])
def test_the_wait_includes_the_wait_for_a_server(words: tuple[str, ...], tmp_path: Path) -> None:
    url = f"ticketing+unix://{tmp_path}/socket"
    with subprocess.Popen(
        [*COMMAND, *words, "-w", str(LONG)], env=environment(url), stderr=subprocess.PIPE, text=True
    ) as waiting:
        assert waiting.stderr is not None
        assert "still trying" in waiting.stderr.readline()
        with ServerThread(listen=f"unix:{tmp_path}/socket"):
            assert waiting.wait(LONG) == 0


@pytest.mark.slow
def test_a_wait_that_ends_without_a_server_is_no_conflict(tmp_path: Path) -> None:
    began = time.monotonic()
    url = f"ticketing+unix://{tmp_path}/socket"
    done = finish(url, "run", "k", "-q", "-w", "5s", "-E", "0", "--", "true")
    assert time.monotonic() - began >= 5
    assert done.returncode == 69
    (line,) = done.stderr.splitlines()
    assert "no server could be reached" in line


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "fault"),
    [
        ("run k -c true", signal.SIGKILL),
        ("run k -c true", signal.SIGSTOP),
        ("acquire k", signal.SIGKILL),
    ],
)
def test_a_wait_in_the_queue_that_ends_in_an_outage_is_no_conflict(line: str, fault: int) -> None:
    with ServerProcess() as server, ticketing.sync.connect(server.url) as client:
        client.acquire("k", lease=3600).hand_over()
        words = [*COMMAND, *line.split(), "-q", "-w", str(3 * UNIT), "-E", "0"]
        with subprocess.Popen(words, env=environment(server.url)) as waiting:
            eventually(lambda: client.inspect("k").waiter_count)
            server.send_signal(fault)
            assert waiting.wait(2 * LONG) == 69
        server.kill()


@pytest.mark.slow
@pytest.mark.parametrize(
    "line", ["run k -n --lease 1m -q -E 0 -- true", "inspect k", "bench --duration 0.1"]
)
def test_the_command_waits_for_a_relay(line: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        blocked = f"127.0.0.1:{silent.getsockname()[1]}"
        with running_cluster(secret=OLD, advertise=blocked) as cluster:
            url = cluster.url.replace(cluster.addresses[cluster.leader(unanimous=True)], blocked)
            done = finish(url, *line.split(), TICKETING_SECRET=OLD)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    ("has_follower", "wait", "seconds"),
    [(False, None, 3), (True, None, 12), (True, 0, 12), (True, 1, 3), (True, 5, 6.5)],
)
def test_a_follower_prolongs_the_attempts_unless_a_wait_bounds_them(
    monkeypatch: pytest.MonkeyPatch, has_follower: bool, wait: float | None, seconds: float
) -> None:
    given: list[Options] = []
    monkeypatch.setattr(holder, "Client", given.append)
    holder.connect_within_wait(RunRequest(("k",), ("true",), wait=wait))
    own = given[0].core_settings()
    rig = Rig(connect_for_ms=own.connect_for_ms, relay_wait_ms=own.relay_wait_ms).open()
    began = rig.now
    if has_follower:
        rig.ready(role=c.ROLE_FOLLOWER, leader=b"10.0.0.9:7000")
    while not rig.opened.done:
        rig.until_connecting()
        rig.lose()
    assert seconds - 1.5 <= (rig.now - began) / S <= seconds


@pytest.mark.parametrize(
    "line", ["ping", pytest.param("run k -n -q -E 0 -- echo ran", marks=pytest.mark.slow)]
)
def test_a_url_with_two_single_servers_is_refused(server: ServerThread, line: str) -> None:
    """REQ-SERVICE-SINGLE"""
    with ServerThread() as other:
        done = finish(f"{server.url},{other.url}", *line.split())
    assert (done.returncode, done.stdout) == (69, "")
    assert "it is a single server, but the URL has several endpoints" in done.stderr


@contextmanager
def rotating(folder: Path) -> Iterator[tuple[str, dict[str, str], Rotate]]:
    """Yield a TLS server's URL, a client's variables, and a function that changes its files.

    The function deletes the client's TLS files, and changes the secret as the manual says. The
    server then closes the client's connection.
    """
    made = make_certificates(folder)
    servers_file, clients_file, ca = folder / "secrets", folder / "secret", folder / "clients-ca"
    for file in (servers_file, clients_file):
        file.write_text(OLD)
    ca.write_bytes(made.ca.read_bytes())
    variables = {
        "TICKETING_SECRET_FILE": str(clients_file),
        "TICKETING_CA_FILE": str(ca),
        "TICKETING_CLIENT_CERT_FILE": str(made.client_cert),
        "TICKETING_CLIENT_KEY_FILE": str(made.client_key),
    }
    server = ServerProcess(
        secret_file=str(servers_file),
        tls_cert=str(made.server_cert),
        tls_key=str(made.server_key),
        tls_client_ca=str(made.ca),
    )

    def reload(secrets: str) -> None:
        reloads = server.log.count("reloaded what=secrets")
        servers_file.write_text(secrets)
        server.send_signal(signal.SIGHUP)
        eventually(lambda: server.log.count("reloaded what=secrets") > reloads)

    def rotate() -> None:
        for file in (ca, made.client_cert, made.client_key):
            file.unlink()
        reload(f"{OLD}\ngreen {NEW}\n")
        clients_file.write_text(NEW)
        reload(f"green {NEW}\n")

    with server:
        yield f"ticketings://localhost:{server.address[1]}", variables, rotate


@pytest.mark.slow
def test_a_job_survives_a_new_secret_and_deleted_tls_files(tmp_path: Path) -> None:
    """REQ-URL-SECRETAGAIN REQ-TLS-REREAD: the job outlasts the lease that it had at the change."""
    with (
        rotating(tmp_path) as (url, variables, rotate),
        running(url, "k", "--lease", "6s", script="read go; sleep 6", **variables) as run,
    ):
        rotate()
        code, errors = run.end()
    assert code == 0, errors
    (warning,) = errors.splitlines()
    assert "the client keeps the TLS files" in warning


@pytest.fixture
def coordination() -> Any:
    return pytest.importorskip("tooz.coordination", reason="needs tooz")


@pytest.mark.slow
def test_tooz_survives_a_new_secret_and_deleted_tls_files(
    coordination: Any,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """REQ-URL-SECRETAGAIN REQ-TLS-REREAD"""
    with rotating(tmp_path) as (url, variables, rotate):
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        coordinator = coordination.get_coordinator(url, b"member")
        coordinator.start()
        try:
            kept, broken = coordinator.get_lock(b"kept"), coordinator.get_lock(b"broken")
            assert (kept.acquire(), broken.acquire()) == (True, True)
            rotate()
            eventually(lambda: "the client keeps the TLS files" in caplog.text)
            assert (broken.break_(), broken.is_still_owner()) == (True, False)
            assert kept.release()
        finally:
            coordinator.stop()


@pytest.mark.parametrize("breaker", ["the holder", "another", "not started"])
def test_tooz_tells_the_holder_of_a_broken_lock(
    coordination: Any, server: ServerThread, breaker: str
) -> None:
    """REQ-HANDOVER-TELL: no renewal is due, so the holder can't find out by itself."""
    holder, other, idle = (
        coordination.get_coordinator(server.url, b"member", lock_timeout=3600) for _ in range(3)
    )
    holder.start()
    other.start()
    try:
        lock = holder.get_lock(b"k")
        assert lock.acquire()
        coordinators = {"the holder": holder, "another": other, "not started": idle}
        assert coordinators[breaker].get_lock(b"k").break_()
        eventually(lambda: not lock.is_still_owner())
        assert not lock.release()
    finally:
        holder.stop()
        other.stop()
