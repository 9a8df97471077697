"""Tests the tooz driver with tooz's own tests, and in the ways that those leave out."""

import inspect
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import ticketing.sync
import tooz
from pair import PATIENCE_S, Instance, check_pair
from python_apps import blocks, check_own_test, snippet, write_modules
from ticketing_conformance.polling import eventually
from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerProcess, ServerThread, free_ports, make_certificates
from tooz import coordination
from tooz.tests import test_coordination as upstream

type Start = Callable[..., Any]
WORKER = """
    import tooz
    from page import report, start_coordinator

    coordinator = start_coordinator()
    while True:
        try:
            report(coordinator)
        except tooz.ToozError:
            pass
"""


@pytest.fixture
def server() -> Iterator[ServerThread]:
    with ServerThread() as running:
        yield running


@pytest.fixture
def start() -> Iterator[Start]:
    with ExitStack() as stack:

        def started(url: str, **options: Any) -> Any:
            coordinator = coordination.get_coordinator(url, b"member", **options)
            coordinator.start(start_heart=True)
            stack.callback(coordinator.stop)
            return coordinator

        yield started


def test_stop_keeps_the_lock_of_a_running_job(server: ServerThread, start: Start) -> None:
    stopped = coordination.get_coordinator(server.url, b"member")
    stopped.start()
    with pytest.raises(tooz.ToozError, match="was lost"), stopped.get_lock(b"job"):
        stopped.stop()
    assert not start(server.url).get_lock(b"job").acquire(blocking=False)


@pytest.mark.parametrize("with_locks", [True, False])
def test_the_test_module_of_tooz_passes(
    server: ServerThread, tmp_path: Path, with_locks: bool
) -> None:
    """tooz skips a test that meets `NotImplemented`, but none of its lock tests may be skipped."""
    names = [
        f"{upstream.__name__}.{case.__name__}.{name}"
        for _, case in inspect.getmembers(upstream, inspect.isclass)
        for name, test in vars(case).items()
        if name.startswith("test_")
        and name != "test_connection_error_bad_host"  # It dials a server that isn't ours.
        and ("get_lock" in inspect.getsource(test)) == with_locks
    ]
    done = subprocess.run(
        [sys.executable, "-m", "unittest", *names],
        cwd=tmp_path,
        env={**clean_environment(), "TOOZ_TEST_URL": server.url},
        capture_output=True,
        text=True,
        timeout=2 * PATIENCE_S,
    )
    count, result = (28, "OK") if with_locks else (54, "OK (skipped=50)")
    assert f"\nRan {count} tests in " in done.stderr, done.stderr
    assert result in done.stderr.splitlines(), done.stderr


@pytest.mark.parametrize("verb", ["watch", "unwatch"])
@pytest.mark.parametrize("event", ["join_group", "leave_group", "elected_as_leader"])
def test_watching_is_refused(start: Start, server: ServerThread, verb: str, event: str) -> None:
    with pytest.raises(tooz.NotImplemented, match="no groups"):
        getattr(start(server.url), f"{verb}_{event}")(b"group", print)


def test_two_instances(tmp_path: Path) -> None:
    write_modules(tmp_path, page=snippet("tooz"), worker=WORKER)
    check_pair([sys.executable, "worker.py"], tmp_path, cwd=tmp_path)


def test_the_test_on_the_page(tmp_path: Path) -> None:
    write_modules(tmp_path, job=blocks("tooz")[0])
    check_own_test("tooz", tmp_path, "test_job.py")


def test_a_long_job_keeps_its_lock_until_its_process_ends(
    start: Start, server: ServerThread, tmp_path: Path
) -> None:
    hangs = "import time\ndef build_report(token): time.sleep(3600)"
    write_modules(tmp_path, page=snippet("tooz"), worker=WORKER, reports=hangs)
    command, variables = [sys.executable, "worker.py"], {"TICKETING_URL": server.url}
    lock = start(server.url).get_lock(b"shop/report")
    with Instance(command, tmp_path, variables, tmp_path / "out") as worker:
        eventually(lambda: server.counters().tickets)
        assert not lock.acquire(blocking=3)  # The lease is 2 s.
        worker.process.terminate()
        assert lock.acquire(blocking=PATIENCE_S)


def test_every_form_of_url(start: Start, tmp_path: Path) -> None:
    made, secret = make_certificates(tmp_path), "a-secret-that-is-long-enough"
    settings = {"tls_cert": str(made.server_cert), "tls_key": str(made.server_key)}
    with ServerThread(secret, listen=f"127.0.0.1:0,unix:{tmp_path}/s", **settings) as server:
        host = f"localhost:{server.address[1]}"
        secure = start(f"ticketings://{host}?ca_file={made.ca}&lock_timeout=1m", secret=secret)
        local = start(f"ticketing+unix://{tmp_path}/s?secret={secret}")
        with secure.get_lock("名前"):
            assert not local.get_lock("名前".encode()).acquire(blocking=0.01)
        for comma in (",", ",ticketings://"):
            both = f"ticketings://127.0.0.1:{free_ports(1)[0]}{comma}{host}?ca_file={made.ca}"
            with pytest.raises(coordination.ToozConnectionError, match=r"refused.*single server"):
                start(both, secret=secret)
        with pytest.raises(tooz.ToozError, match="auth_failed"):
            start(f"ticketing+unix://{tmp_path}/s")


@pytest.mark.parametrize("query", ["lock_timout=5", "lock_timeout=soon", "ca_file=ca.pem"])
def test_a_wrong_option_in_the_url_is_refused(
    start: Start, server: ServerThread, query: str
) -> None:
    with pytest.raises(tooz.ToozError, match=r"lock_tim|tls is set"):
        start(f"{server.url}?{query}")


def test_an_unreachable_server_is_an_error_and_no_conflict(start: Start) -> None:
    with ServerThread(listen=f"127.0.0.1:{free_ports(1)[0]}") as server:
        url = server.url
        lock = start(url, timeout=0.3).get_lock(b"k")
    for blocking in (False, 0.05, True):
        with pytest.raises(coordination.ToozConnectionError):
            lock.acquire(blocking)
    with pytest.raises(coordination.ToozConnectionError):
        start(url)


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
@pytest.mark.parametrize("blocking", [False, 0.2])
def test_a_short_wait_is_not_stretched_to_the_timeout(
    start: Start, number: signal.Signals, blocking: float
) -> None:
    with ServerProcess() as server:
        lock = start(server.url).get_lock(b"k")
        server.send_signal(number)
        with pytest.raises(coordination.ToozConnectionError, match=r"within 1 s|after 200 ms"):
            lock.acquire(blocking)
        server.kill()


def test_a_timeout_that_is_given_applies_to_a_try(start: Start) -> None:
    with ServerThread() as server:
        lock = start(server.url, timeout=1.2).get_lock(b"k")
    with pytest.raises(coordination.ToozConnectionError, match=r"within 1\.2 s"):
        lock.acquire(blocking=False)


def test_paused_grants_are_an_error_and_no_conflict(start: Start) -> None:
    with ServerThread(restart_grace="1h") as server:
        lock = start(server.url).get_lock(b"k")
        with pytest.raises(coordination.ToozConnectionError, match="paused"):
            lock.acquire(blocking=False)


def test_a_lock_has_a_token_notices_a_break_and_may_have_a_long_name(
    start: Start, server: ServerThread
) -> None:
    coordinator = start(server.url, key_prefix="app/")
    with ticketing.sync.connect(server.url) as client, coordinator.get_lock(b"k") as lock:
        (holder,) = client.inspect("app/k").holders
        assert (holder.token, holder.name, lock.is_still_owner()) == (lock.token, "member", True)
    assert (lock.token, lock.is_still_owner(), lock.break_()) == (None, False, False)
    name = b"n" * 200
    readers = [coordinator.get_lock(name) for _ in range(20)]
    assert all(reader.acquire(shared=True) for reader in readers)
    assert coordinator.get_lock(name + b"2").acquire(blocking=False)
    assert not coordinator.get_lock(name + b"2").acquire(blocking=False)
    assert coordinator.get_lock(name).break_()
    eventually(lambda: not any(reader.is_still_owner() for reader in readers))
    assert not any(reader.release() for reader in readers)


def test_a_url_can_ask_for_no_prefix(
    start: Start, server: ServerThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TICKETING_KEY_PREFIX", "app/")
    with pytest.raises(tooz.ToozError, match="TICKETING_KEY_PREFIX"):
        start(server.url)
    assert start(f"{server.url}?key_prefix=").get_lock(b"k").acquire(blocking=False)


def test_a_long_member_id_is_cut_without_a_warning(
    server: ServerThread, caplog: pytest.LogCaptureFixture
) -> None:
    coordinator = coordination.get_coordinator(server.url, b"m" * 60)
    coordinator.start()
    with coordinator.get_lock(b"k"), ticketing.sync.connect(server.url) as client:
        assert client.inspect("k").holders[0].name.endswith("m…")
    coordinator.stop()
    assert "too long" not in caplog.text


def test_a_reader_enters_again_ahead_of_a_waiting_writer(
    start: Start, server: ServerThread
) -> None:
    coordinator = start(server.url)
    reader, writer = coordinator.get_lock(b"k"), coordinator.get_lock(b"k")
    with ThreadPoolExecutor(1) as thread:
        with reader(shared=True):
            writing = thread.submit(writer.acquire, PATIENCE_S)
            eventually(lambda: server.counters().waiters_attached)
            assert reader.acquire(blocking=False, shared=True)
            assert (reader.release(), reader.is_still_owner()) == (True, True)
        assert writing.result()
    assert writer.release()


def test_a_thread_whose_lock_was_lost_leaves_the_next_holder_alone(
    start: Start, server: ServerThread
) -> None:
    lock = start(server.url).get_lock(b"k")
    assert (lock.acquire(), lock.break_()) == (True, True)
    other = threading.Thread(target=lock.acquire)
    other.start()
    other.join()
    assert (lock.release(), server.counters().tickets) == (False, 1)


@pytest.mark.parametrize("shared", [False, True])
def test_a_block_fails_if_its_lock_was_lost(
    start: Start, server: ServerThread, shared: bool
) -> None:
    lock = start(server.url).get_lock(b"k")
    with pytest.raises(tooz.ToozError, match="b'k' was lost"), lock(shared=shared):
        lock.break_()
    with lock:
        assert lock.release()  # tooz allows that, and it is no loss.


def test_a_blocks_own_error_outranks_a_loss_and_a_failed_release(
    start: Start, server: ServerThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_after(step: Callable[[], object]) -> None:
        with lock:
            step()
            raise ZeroDivisionError

    def refuse_releases() -> None:
        refusal = Mock(side_effect=ticketing.AuthError("the secret has changed"))
        monkeypatch.setattr(ticketing.sync.Ticket, "release", refusal)

    lock = start(server.url).get_lock(b"k")
    for step in (lock.break_, refuse_releases):
        with pytest.raises(ZeroDivisionError):
            fail_after(step)


def test_acquired_is_true_only_while_the_lock_is_held(start: Start, server: ServerThread) -> None:
    lock = start(server.url).get_lock(b"k")
    assert lock.acquired is False
    with lock:
        assert lock.acquired is True
    assert lock.acquired is False
    assert (lock.acquire(), lock.break_(), lock.acquired) == (True, True, False)


def test_a_text_does_not_make_a_lock_shared(start: Start, server: ServerThread) -> None:
    with pytest.raises(tooz.ToozError, match=r"shared must be True or False \(got 'false'\)"):
        start(server.url).get_lock(b"k").acquire(shared="false")


def test_a_refused_inspection_is_no_conflict(
    start: Start, server: ServerThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    refusal = Mock(side_effect=ticketing.InvalidArgumentError("upgrade_pending"))
    monkeypatch.setattr(ticketing.sync.Client, "inspect", refusal)
    with start(server.url).get_lock(b"k"), pytest.raises(tooz.ToozError, match="upgrade_pending"):
        start(server.url).get_lock(b"k").acquire(blocking=False)
