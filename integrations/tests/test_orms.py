"""Runs the ORM examples of the fencing and Sidekiq pages on PostgreSQL."""

import shutil
import subprocess
import sys

import pytest
import ticketing.sync
import two_debits
from orm_programs import PROGRAMS, RUBY
from orm_situations import POOL_SIZE, SITUATIONS, Example
from pair import PATIENCE_S
from python_apps import edited
from ticketing_server.driver.environment import clean_environment
from two_debits import BOTH_DEBITS, NO_DEBIT, ONE_DEBIT

from tools.builds.environments import ROOT

account, database = two_debits.account, two_debits.database
pytestmark = pytest.mark.xdist_group("orms")

EARLIER_OBJECT = (r"account = .*", "account = earlier")
CACHED = [(r"account = .*", "account = Account.find(42)"), (r".*update_all\(fence.*", "")]
NOT_CLEARED = (r".*clear_query_cache.*", "")
CASES = {
    **{orm: (orm, [], BOTH_DEBITS) for orm in ("sqlalchemy", "django", "active record")},
    "sqlalchemy, nothing expired": ("sqlalchemy", [(r"session.expire_all\(\)", "")], ONE_DEBIT),
    "django, the earlier object": ("django", [EARLIER_OBJECT], ONE_DEBIT),
    "active record, the earlier object": ("active record", [EARLIER_OBJECT], ONE_DEBIT),
    "query cache": ("active record", CACHED, BOTH_DEBITS),
    "query cache, not cleared": ("active record", [*CACHED, NOT_CLEARED], ONE_DEBIT),
}


def errors_of(orm, account, call="at_once(1)", changes=()):
    """Run a program with this last line. Return an empty string if it succeeds."""
    command = [sys.executable, "-c"]
    if PROGRAMS[orm].startswith(RUBY):
        gems = ["ruby", "-e", "gem 'activerecord'; gem 'pg'; gem 'sidekiq'"]
        if not shutil.which("ruby") or subprocess.run(gems, timeout=PATIENCE_S).returncode:
            pytest.skip("Active Record, pg or Sidekiq is missing: run ./nox -s toolchains")
        command = ["ruby", f"-I{ROOT}/clients/ruby/lib", "-e"]
    command.append(edited(PROGRAMS[orm], *changes) + call)
    variables = clean_environment() | account.variables
    ended = subprocess.run(
        command, env=variables, timeout=PATIENCE_S, capture_output=True, text=True
    )
    return f"status {ended.returncode}: {ended.stderr}" if ended.returncode else ""


@pytest.mark.parametrize("situation", SITUATIONS)
@pytest.mark.parametrize("orm", PROGRAMS)
def test_the_example_passes(account, orm, situation):
    with ticketing.sync.connect(account.server.url) as locks:
        example = Example(
            account.session,
            locks,
            "accounts/42",
            debit=lambda callers: errors_of(orm, account, f"at_once({callers})"),
            debit_in_transaction=lambda: errors_of(orm, account, "in_transaction()"),
            debit_tenants=lambda: errors_of(orm, account, "for_tenants()"),
            debit_in_loop=lambda: errors_of(orm, account, "in_loop()"),
            credit_and_debit=lambda: errors_of(orm, account, "credit_and_debit()"),
            waiters_keep_connections=orm not in ("sqlalchemy", "django"),
        )
        situation(example)


@pytest.mark.parametrize("orm", PROGRAMS)
def test_an_applications_own_test_debits_and_is_rolled_back(account, orm):
    assert errors_of(orm, account, "own_test()") == ""
    assert account.balance() == NO_DEBIT


@pytest.mark.parametrize(("orm", "changes", "balance"), CASES.values(), ids=CASES)
def test_only_the_wrong_ways_lose_a_debit(account, orm, changes, balance):
    def debit():
        assert errors_of(orm, account, changes=changes) == ""

    account.debit_twice(debit)
    assert account.balance() == balance


# The waiters take all connections. One more caller then needs one, before the key is released.
DJANGO_FULL_POOL = f"""
from ticketing_conformance.polling import eventually

with ThreadPoolExecutor({POOL_SIZE}) as threads, locks.acquire("accounts/42"):
    for _ in range({POOL_SIZE}):
        threads.submit(request)
    eventually(lambda: locks.inspect("accounts/42").waiter_count == {POOL_SIZE})
    connection.pool.timeout = 0.1
    request()
"""
RUBY_FULL_POOL = f"""
ticket = Lock.client.acquire("accounts/42")
waiters = Thread.new {{ at_once({POOL_SIZE}) }}
Thread.pass until Lock.client.inspect("accounts/42").waiter_count == {POOL_SIZE}
Account.connection_pool.checkout_timeout = 0.1
begin
  request
ensure
  ticket.release
  waiters.join
end
"""


@pytest.mark.parametrize(
    ("orm", "call", "error"),
    [
        pytest.param("django with a pool", DJANGO_FULL_POOL, "PoolTimeout", id="django"),
        pytest.param("active record", RUBY_FULL_POOL, "ConnectionTimeoutError", id="active record"),
        pytest.param("sidekiq", RUBY_FULL_POOL, "ConnectionTimeoutError", id="sidekiq"),
    ],
)
def test_a_full_pool_fails_loudly_and_the_waiters_still_debit(account, orm, call, error):
    assert error in errors_of(orm, account, call)
    assert account.balance() == 100 - 10 * POOL_SIZE


@pytest.mark.parametrize(
    "earlier_use", ["session.scalar(select(1))", "earlier.id", "earlier.balance = 110"]
)
def test_sqlalchemy_refuses_a_session_that_was_used_after_its_commit(account, earlier_use):
    changes = [(", expire_on_commit=False", ""), ("earlier = .*", rf"\g<0>\n        {earlier_use}")]
    assert "is already begun" in errors_of("sqlalchemy", account, changes=changes)
    assert account.balance() == NO_DEBIT


def test_a_django_router_needs_select_for_update(account):
    router, plain = (r"ROUTERS=\[\]", "ROUTERS=[Router()]"), (r"\.select_for_update\(\)", "")
    assert "DoesNotExist" in errors_of("django", account, changes=[router, plain])
    assert errors_of("django", account, changes=[router]) == ""
    assert account.balance() == ONE_DEBIT


def orders_with(callback):
    return f"""
        class Debit < ActiveRecord::Base
          {callback} {{ debit(nil) }}
        end
        def request = Debit.create!(order_id: Thread.current.object_id)
        at_once(8)
    """


def test_rails_debits_after_commit_but_not_after_save(account):
    refused = errors_of("active record", account, orders_with("after_save"))
    assert "can't lock inside a transaction" in refused
    assert errors_of("active record", account, orders_with("after_commit")) == ""
    assert account.balance() == 20
