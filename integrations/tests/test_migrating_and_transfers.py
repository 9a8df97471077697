"""Runs docs/migrating.md and the recipe for transfers against real Redis and PostgreSQL.

Holders are processes that stop themselves before they write. Their locks last an hour, and a test
ends them when it needs to, so no result depends on timing.
"""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
import ticketing.sync
from bank import SqlTeller, page_recipe
from databases import Database, running
from pair import PATIENCE_S
from ticketing_conformance.polling import eventually
from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerProcess

from tools.builds.environments import ROOT
from tools.testing.code_blocks import named_block

pytestmark = pytest.mark.xdist_group("migrating")
type Process = subprocess.Popen[str]
type Edit = tuple[str, str]
FENCING = page_recipe()
OLD_LOCK = "lock:accounts:1"
DEPLOYS = [("old", "both"), ("both", "new"), ("new", "both"), ("both", "old")]
TOKEN = 1885625444907089921


def block(page: str, name: str, *edits: Edit) -> str:
    """Return a named code block, with each edit's first text replaced by its second."""
    text = (ROOT / "docs" / page).read_text("utf-8")
    code = named_block(text, name)
    for old, new in edits:
        assert code.count(old) == 1, old
        code = code.replace(old, new)
    return code


class Service:
    """Three accounts of 100 each, both lock servers, and the processes that use them."""

    def __init__(self, stack: ExitStack, postgresql: Database, redis: Database) -> None:
        self._stack = stack
        self._folders = (postgresql.folder, redis.folder)
        self.sql = stack.enter_context(closing(postgresql.connect("READ COMMITTED", FENCING)))
        SqlTeller.create(self.sql, FENCING)
        self.sql.run(FENCING["insert"], id=3, balance=100)
        self.redis = stack.enter_context(closing(redis.connect("scripts", FENCING))).connection
        self.redis.flushall()
        server = ServerProcess()
        if program := os.environ.get("TICKETINGD"):
            server.program = [program]
        self.url = stack.enter_context(server).url
        self.client = stack.enter_context(ticketing.sync.connect(self.url))

    def _start(self, *words: object) -> Process:
        environment = clean_environment() | {
            "TICKETING_URL": self.url,
            "DATABASE_URL": f"host={self._folders[0]} port=5432 user=postgres",
            "PYTHONPATH": str(ROOT),
        }
        command = [sys.executable, *map(str, words)]
        process = subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process

    def pay(self, version: str, *edits: Edit) -> Process:
        code = re.sub(r"timeout=\d+", "timeout=3600", block("migrating.md", version, *edits))
        return self._start(Path(__file__).with_name("migrating_app.py"), code, *self._folders)

    def pay_and_wait(self, version: str, *edits: Edit) -> Process:
        """Start a payment, and return once it is waiting for either lock."""
        self.redis.config_resetstat()
        process = self.pay(version, *edits)

        def waits() -> bool:
            assert not is_stopped(process), "it has read the balance without waiting"
            tries = self.redis.info("commandstats").get("cmdstat_set", {"calls": 0})["calls"]
            return bool(tries > 1 or self.waiters(1))

        eventually(waits, wait_s=PATIENCE_S)
        return process

    def transfer(self, arguments: str, *edits: Edit) -> Process:
        code = block("recipes.md", "transfer", ("connect()", "connect(lease=3600)"), *edits)
        return self._start("-c", code.replace("after=60", "after=3600"), *arguments.split())

    def waiters(self, account: int) -> int:
        return self.client.inspect(f"accounts/{account}").waiter_count

    def end_locks(self) -> None:
        """End both locks on the first account, as the end of their leases would."""
        for holder in self.client.inspect("accounts/1").holders:
            self.client.adopt(f"{holder.token}:accounts%2F1").release()
        self.redis.delete(OLD_LOCK)

    def balances(self) -> list[int]:
        return [row[0] for row in self.sql.run("SELECT balance FROM accounts ORDER BY id").rows]


@pytest.fixture(scope="module")
def databases() -> Iterator[tuple[Database, Database]]:
    with running("postgresql") as postgresql, running("redis") as redis:
        yield postgresql, redis


@pytest.fixture
def service(databases: tuple[Database, Database]) -> Iterator[Service]:
    with ExitStack() as stack:
        yield Service(stack, *databases)


def is_stopped(process: Process) -> bool:
    assert process.poll() is None, process.communicate()[1]
    return os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WNOHANG | os.WNOWAIT) is not None


def paused(process: Process) -> Process:
    eventually(lambda: is_stopped(process), wait_s=PATIENCE_S)
    return process


def error_of(process: Process) -> str | None:
    """Let a process run to its end, and return its error output if it failed."""
    process.send_signal(signal.SIGCONT)
    printed = process.communicate(timeout=PATIENCE_S)[1]
    return printed if process.returncode else None


@pytest.mark.parametrize(("first", "second"), DEPLOYS)
def test_the_versions_of_each_deploy_take_turns(service: Service, first: str, second: str) -> None:
    holder = paused(service.pay(first))
    waiter = service.pay_and_wait(second)
    assert error_of(holder) is None
    assert error_of(paused(waiter)) is None
    assert service.balances()[0] == 80


@pytest.mark.parametrize("versions", ["old new", "new old"])
def test_a_single_deploy_or_rollback_loses_an_update(service: Service, versions: str) -> None:
    holders = [paused(service.pay(version)) for version in versions.split()]
    assert [error_of(holder) for holder in holders] == [None, None]
    assert service.balances()[0] == 90


@pytest.mark.parametrize("successor", ["old", "both", "new"])
def test_each_version_follows_a_killed_holder(service: Service, successor: str) -> None:
    paused(service.pay("both")).kill()
    waiter = service.pay_and_wait(successor)
    service.end_locks()
    assert error_of(paused(waiter)) is None
    assert service.balances()[0] == 90


@pytest.mark.parametrize(("first", "second"), [*DEPLOYS, ("both", "both")])
def test_the_fence_protects_once_the_old_code_is_gone(
    service: Service, first: str, second: str
) -> None:
    holder = paused(service.pay(first))
    service.end_locks()
    for _ in range(2):
        assert error_of(paused(service.pay(second))) is None
    outcome = ("Fenced" in str(error_of(holder)), service.balances()[0])
    assert outcome == ((False, 90) if "old" in (first, second) else (True, 80))


@pytest.mark.parametrize("checks", [True, False])
def test_the_old_lock_expires_during_the_wait(service: Service, checks: bool) -> None:
    edits = [] if checks else [("old_lock.reacquire()", "pass")]
    with service.client.acquire("accounts/1"):
        waiter = service.pay_and_wait("both", *edits)
        service.redis.delete(OLD_LOCK)
        paused(service.pay("old"))
    assert "LockNotOwnedError" in str(error_of(waiter if checks else paused(waiter)))
    # Without the check, it has written while the old version holds the lock.
    assert service.balances()[0] == (100 if checks else 90)


def test_opposite_orders_block_each_other(service: Service) -> None:
    with service.client.acquire("accounts/1"):
        service.pay_and_wait("both")
        assert not service.redis.lock(OLD_LOCK).acquire(blocking=False)


def test_a_renamed_old_lock_loses_an_update(service: Service) -> None:
    holders = [paused(service.pay("old")), paused(service.pay("both", ("lock:acc", "acc")))]
    assert [error_of(holder) for holder in holders] == [None, None]
    assert service.balances()[0] == 90


def fenced_statements(version: str) -> list[str]:
    """Return the claim, read and write of a service whose old lock has tokens too."""
    if version == "both":
        return block("migrating.md", "two fences").split(";")[:-1]
    prefix = "old_" if version == "old" else ""
    return [re.sub("(?=fence|token)", prefix, FENCING[name]) for name in ("claim", "read", "write")]


def test_two_fences_protect_all_the_way_there_and_back(service: Service) -> None:
    service.sql.run(FENCING["column"].replace("fence", "old_fence"))

    def matches(version: str, turn: int) -> list[int]:
        values = {"id": 1, "balance": turn, "old_token": turn, "token": TOKEN + turn}
        return [service.sql.run(one, **values).count for one in fenced_statements(version)]

    assert matches("old", 1) == [1, 1, 1]
    for turn, (earlier, later) in enumerate(DEPLOYS, 2):
        assert matches(later, turn) == [1, 1, 1]
        assert matches(earlier, turn - 1) == [0, 0, 0]


def test_a_shared_fence_rejects_old_tokens_until_it_is_cleared(service: Service) -> None:
    service.sql.run(FENCING["column"].replace("fence", "old_fence"))
    claim = fenced_statements("old")[0]
    with service.client.acquire("accounts/1") as ticket:
        assert service.sql.run(claim, id=1, old_token=ticket.token).count == 1
    assert service.sql.run(claim, id=1, old_token=service.redis.incr("token")).count == 0
    service.sql.run(block("migrating.md", "clear"))
    assert service.sql.run(claim, id=1, old_token=service.redis.incr("token")).count == 1


def stop_before(line: str, indent: int) -> Edit:
    return line, f"os.kill(os.getpid(), {signal.SIGSTOP:d})\n{' ' * indent}{line}"


LONG_WAIT = (", wait_timeout=0.1", "")


def test_long_waits_spread_a_stall(service: Service) -> None:
    with service.client.acquire("accounts/1"):
        first = service.transfer("1 1 2 10", LONG_WAIT)
        eventually(lambda: service.waiters(2), wait_s=PATIENCE_S)
        second = service.transfer("2 2 3 5", LONG_WAIT)
        eventually(lambda: service.waiters(3), wait_s=PATIENCE_S)
        assert service.client.inspect("accounts/3").holder_count == 0
        assert service.client.try_acquire("accounts/3") is None
    assert (error_of(first), error_of(second)) == (None, None)


def test_short_waits_contain_a_stall_and_lose_their_place(service: Service) -> None:
    with service.client.acquire("accounts/1"):
        first = paused(service.transfer("1 1 2 10", stop_before("time.sleep(", 12)))
        assert error_of(service.transfer("2 2 3 5")) is None
    assert error_of(service.transfer("3 1 3 1")) is None
    assert service.balances() == [99, 95, 106]

    def has_ended() -> bool:
        first.send_signal(signal.SIGCONT)  # It stops again after each timeout.
        return first.poll() is not None

    eventually(has_ended, wait_s=PATIENCE_S)
    assert service.balances() == [89, 105, 106]


def test_a_transfer_gives_up(service: Service) -> None:
    with service.client.acquire("accounts/1"):
        error = error_of(service.transfer("1 1 2 10", ("after=60", "after=0")))
    assert "WaitTimeoutError" in str(error)


def test_a_paused_transfer_is_rolled_back(service: Service) -> None:
    holder = paused(service.transfer("1 1 2 10", stop_before("with database.transaction", 8)))
    service.end_locks()
    assert error_of(service.transfer("2 2 3 5")) is None
    assert "account 2 has a newer holder" in str(error_of(holder))
    assert service.balances() == [100, 95, 105]


@pytest.mark.parametrize("fault", ["killed", "paused"])
def test_a_transfer_that_stops_between_its_writes_happens_once(
    service: Service, fault: str
) -> None:
    line = "if written.rowcount"
    edits = [stop_before(line, 16)]
    if fault == "paused":
        limit = 'database.execute("SET idle_in_transaction_session_timeout = 500")'
        edits.append(("os.kill", f"{limit}; os.kill"))
    holder = paused(service.transfer("1 1 2 10", *edits))
    if fault == "killed":
        holder.kill()
    service.end_locks()
    for _ in range(2):
        assert error_of(service.transfer("1 1 2 10")) is None
        assert service.balances() == [90, 110, 100]


@pytest.mark.parametrize("arguments", ["1 1 1 10", "1 1 2 -10", "1 2 1 101", "1 1 9 10"])
def test_a_wrong_transfer_changes_nothing(service: Service, arguments: str) -> None:
    assert re.search("ValueError|RuntimeError", str(error_of(service.transfer(arguments))))
    assert service.balances() == [100, 100, 100]
