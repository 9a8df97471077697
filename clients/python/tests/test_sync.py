"""Tests the blocking client against the real server."""

import _thread
import contextlib
import gc
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import ticketing.sync
from ticketing import LostReason
from ticketing.events import Event
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerProcess, ServerThread
from waiting import LONG, assert_empty, revoke


def test_acquire_release_extend_and_ping_succeed(server: ServerThread) -> None:
    with ticketing.sync.connect(server.url, key_prefix="p/") as client:
        assert isinstance(client, ticketing.sync.ClientLike)
        with client.acquire("orders/42") as ticket:
            assert isinstance(ticket, ticketing.sync.TicketLike)
            assert ticket.key == "orders/42"
            assert 29 < ticket.remaining < 30
            assert client.try_acquire("orders/42") is None
            with pytest.raises(ticketing.HeldError):
                client.acquire("orders/42", wait_timeout=0)
            with pytest.raises(TimeoutError):
                client.acquire("orders/42", wait_timeout=0.01)
            ticket.extend(60)
            assert ticket.remaining > 50
        ticket.release()
        with client.acquire_set(key for key in ("b", "a")) as both:
            assert both.keys == ("a", "b")
        client.ping()
        with pytest.raises(ticketing.InvalidArgumentError):
            client.acquire("")
        with pytest.raises(ticketing.InvalidArgumentError):
            client.acquire_set("ab")
    assert_empty(server)


@pytest.mark.usefixtures("close_releases")
def test_entering_a_ticket_that_is_not_held_raises(server: ServerThread) -> None:
    """REQ-SCOPE-REPORT: a `with` block can't be entered unless its ticket is held.

    Nested blocks on the same ticket are rejected too, because the outer block would keep running
    after the inner one had released the ticket.
    """
    client = ticketing.sync.connect(server.url)
    with client.acquire("k") as ticket:
        with pytest.raises(RuntimeError, match="already entered"), ticket:
            pytest.fail("the body of an entered ticket was run")
        ticket.extend()
    handed_over = client.acquire("j")
    client.adopt(handed_over.hand_over()).release()
    for ended in (ticket, handed_over):
        with pytest.raises(ticketing.NotHeldError), ended:
            pytest.fail("a body was run without its lock")
    left = client.acquire("l")
    client.close()
    with pytest.raises(ticketing.TicketingError), left:
        pytest.fail("a body was run without its lock")


def test_a_handed_over_ticket_can_be_adopted(server: ServerThread) -> None:
    with (
        ticketing.sync.connect(server.url) as one,
        ticketing.sync.connect(server.url) as two,
    ):
        ticket = one.acquire("k")
        adopted = two.adopt(ticket.hand_over())
        assert adopted.token == ticket.token
        with pytest.raises(ticketing.NotHeldError):
            ticket.extend()
        adopted.release()
        with pytest.raises(ticketing.NotHeldError):
            two.adopt(f"{adopted.token}:k")
    assert_empty(server)


def test_threads_share_a_client() -> None:
    """REQ-CONN-CALLERS: callers that share a client never hold the same key at once.

    Tokens keep increasing, and a counter protected by the lock loses no updates.
    """
    counter, tokens = [0], []

    def caller(client: ticketing.sync.Client) -> None:
        for _ in range(25):
            with client.acquire("one key") as ticket:
                seen = counter[0]
                time.sleep(0)
                counter[0] = seen + 1
                tokens.append(ticket.token)

    with (
        ServerProcess() as server,
        ticketing.sync.connect(server.url) as client,
        ThreadPoolExecutor(16) as pool,
    ):
        for done in [pool.submit(caller, client) for _ in range(16)]:
            done.result(4 * LONG)
    assert counter == [400]
    assert tokens == sorted(set(tokens))


def hold_until_lost(
    server: ServerThread, client: ticketing.sync.Client, error: type[Exception] | None = None
) -> None:
    """Revoke a ticket inside its `with` block, and wait until the client notices.

    If `error` was given, raise it at that point.
    """
    with client.acquire("k") as ticket:
        revoke(server, "k", ticket.token)
        assert ticket.wait_lost(LONG) in LostReason
        assert ticket.is_lost
        if error is not None:
            raise error


def test_a_loss_is_raised_at_the_end_of_the_block(server: ServerThread) -> None:
    """If a ticket is lost, LostError is raised at the end of its `with` block.

    An exception raised inside the block takes precedence.

    Covers REQ-SCOPE-REPORT and REQ-SCOPE-NOMASK.
    """
    with ticketing.sync.connect(server.url) as client:
        with pytest.raises(ticketing.LostError):
            hold_until_lost(server, client)
        with pytest.raises(ZeroDivisionError):
            hold_until_lost(server, client, ZeroDivisionError)
        with client.acquire("k") as ticket:
            assert ticket.wait_lost(0.01) is None
    assert_empty(server)


def test_wait_lost_ends_with_the_ticket(server: ServerThread) -> None:
    with ticketing.sync.connect(server.url) as client, ThreadPoolExecutor(2) as pool:
        ticket = client.acquire("k")
        waits = [pool.submit(ticket.wait_lost) for _ in range(2)]
        client.ping()
        ticket.release()
        assert [wait.result(LONG) for wait in waits] == [None, None]
        assert ticket.wait_lost() is None
    assert_empty(server)


@pytest.mark.skipif(not hasattr(signal, "setitimer"), reason="needs POSIX timers")
def test_an_interrupt_leaves_nothing_behind(server: ServerThread) -> None:
    """REQ-STOP-OWN REQ-STOP-CLEAN: interrupting `acquire` leaves no waiter on the server."""

    def interrupt(_signal: int, _frame: object) -> None:
        raise KeyboardInterrupt

    old = signal.signal(signal.SIGALRM, interrupt)
    try:
        with ticketing.sync.connect(server.url) as client, client.acquire("k"):
            signal.setitimer(signal.ITIMER_REAL, 0.1)
            with pytest.raises(KeyboardInterrupt):
                client.acquire("k")
            assert server.counters().tickets == 1
            client.ping()
            assert server.counters().waiters_attached == 0
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, old)
    assert_empty(server)


@pytest.mark.parametrize("call", ["acquire", "wait_lost"])
def test_an_interrupt_that_does_not_wake_the_caller_still_ends_its_wait(
    server: ServerThread, call: str
) -> None:
    """REQ-STOP-OWN: a signal interrupts a blocked call even if it doesn't wake the thread.

    A signal can fail to wake the thread if it arrives just before the call starts waiting.
    """
    # Install the default handler, because the tests may have been started with SIGINT ignored.
    old = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with ticketing.sync.connect(server.url) as client, client.acquire("k") as ticket:
            wait = {
                "acquire": lambda: client.acquire("k", wait_timeout=60),
                "wait_lost": lambda: ticket.wait_lost(60),
            }[call]
            pending = threading.Timer(0.1, _thread.interrupt_main)
            pending.start()
            began = time.monotonic()
            with pytest.raises(KeyboardInterrupt):
                wait()
            assert time.monotonic() - began < 30
            pending.join()
            client.ping()
            assert server.counters().waiters_attached == 0
    finally:
        signal.signal(signal.SIGINT, old)
    assert_empty(server)


def test_a_hook_may_block_and_use_its_client(server: ServerThread) -> None:
    """REQ-EVENT-APART: the event hook can safely block and call the client's methods.

    This works because the hook runs on its own thread.
    """
    clients: list[ticketing.sync.Client] = []
    go_on, seen = threading.Event(), []

    def hook(event: Event) -> None:
        assert go_on.wait(LONG)
        clients[0].ping()
        seen.append(event.kind)

    with ticketing.sync.connect(server.url, on_event=hook) as client:
        clients.append(client)
        with client.acquire("k"):
            client.ping()
        assert seen == []
        go_on.set()
        eventually(lambda: "released" in seen, lambda: seen)
    assert seen[:3] == ["connected", "granted", "released"]


def test_a_hook_that_is_too_slow_loses_events(
    server: ServerThread, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """REQ-EVENT-APART: a stuck hook can neither exhaust memory nor make `close` hang."""
    monkeypatch.setattr("ticketing._driver.hook._WAITING_MAX", 3)
    go_on = threading.Event()
    with ticketing.sync.connect(server.url, on_event=lambda _: go_on.wait(LONG)) as client:
        for _ in range(5):
            client.acquire("k").release()
        eventually(lambda: "too slow: 3 events are queued" in caplog.text)
    go_on.set()


@pytest.mark.usefixtures("close_releases")
def test_close_fails_waiting_and_later_calls(server: ServerThread) -> None:
    """REQ-SHUT-AFTER: closing a client makes pending and subsequent calls fail."""
    client = ticketing.sync.connect(server.url)
    ticket = client.acquire("k")
    # If the test fails, closing the client ends the calls that the pool waits for.
    with ThreadPoolExecutor(10) as pool, client:
        waits = [pool.submit(client.acquire, "k") for _ in range(10)]
        eventually(lambda: server.counters().waiters_attached == 10, "ten waiters")
        closes = [threading.Thread(target=client.close) for _ in range(3)]
        for thread in closes:
            thread.start()
        for wait in waits:
            with pytest.raises(ticketing.ClosedError):
                wait.result(LONG)
        for thread in closes:
            thread.join(LONG)
            assert not thread.is_alive()
    assert ticket.wait_lost(LONG) is ticketing.LostReason.CLOSED
    for use in (ticket.release, lambda: ticket.extend(1), ticket.hand_over):
        with pytest.raises(ticketing.LostError):
            use()
    for call in (client.ping, lambda: client.acquire("k"), lambda: client.adopt("1:k")):
        with pytest.raises(ticketing.ClosedError):
            call()
    client.close()
    assert_empty(server)


@pytest.mark.usefixtures("close_releases")
def test_closed_clients_leak_no_threads_or_descriptors(server: ServerThread) -> None:
    """REQ-SHUT-ENDS: opening and closing clients leaks no threads or file descriptors."""

    def use() -> None:
        with ticketing.sync.connect(server.url) as client:
            client.acquire("k", wait_timeout=LONG)

    use()
    threads, descriptors = threading.active_count(), len(os.listdir("/dev/fd"))
    for _ in range(20):
        use()
    assert threading.active_count() == threads
    eventually(lambda: len(os.listdir("/dev/fd")) <= descriptors)
    assert_empty(server)


def test_an_exit_stack_enters_tickets_too(server: ServerThread) -> None:
    """Tickets can be used with `ExitStack`.

    This needs its own test because `ExitStack` and the `with` statement look up `__exit__` in
    different ways.
    """
    with ticketing.sync.connect(server.url) as client:
        with contextlib.ExitStack() as stack:
            ticket = stack.enter_context(client.acquire("k"))
            gc.collect()
            ticket.extend()
        assert_empty(server)


@pytest.mark.usefixtures("close_releases")
def test_garbage_collected_clients_release_their_tickets(
    server: ServerThread, caplog: pytest.LogCaptureFixture
) -> None:
    """REQ-SCOPE-DESTRUCTOR: a garbage-collected client releases its tickets.

    It also issues a warning.
    """
    threads = threading.active_count()
    client = ticketing.sync.connect(server.url)
    client.acquire("k")
    del client
    gc.collect()
    assert_empty(server)
    eventually(lambda: threading.active_count() <= threads)
    assert "dropped without close" in caplog.text
