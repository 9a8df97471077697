"""Programs around the ORM examples of the fencing and Sidekiq pages.

Each reads the account first, as a 404 check does. A test appends a call of one of these functions:
`at_once`, `in_transaction`, `for_tenants`, `in_loop`, `credit_and_debit` or `own_test`.
"""

from textwrap import indent

from bank import page_recipe
from orm_situations import CURSOR_ROWS, POOL_SIZE, TENANTS
from pair import PATIENCE_S
from python_apps import blocks, edited
from two_debits import DJANGO_MODEL, SQLALCHEMY_MODEL

PAGE = page_recipe()
(DEBIT_JOB,) = (code for code in blocks("sidekiq", "ruby") if "class DebitJob" in code)
DJANGO_POOL = f"OPTIONS=dict(pool=dict(min_size={POOL_SIZE}, timeout={PATIENCE_S}))"
DJANGO_CURSOR = (
    f"Account.objects.extra(select=dict(row='generate_series(1, {CURSOR_ROWS})'))"
    ".iterator(chunk_size=2)"
)
SQLALCHEMY_CURSOR = f"select(func.generate_series(1, {CURSOR_ROWS})).execution_options(yield_per=2)"
PYTHON = f"""
import unittest
from concurrent.futures import ThreadPoolExecutor
import ticketing.sync
from ticketing.testing import FakeSyncClient

locks, account_id, amount = ticketing.sync.connect(), 42, 10

def at_once(callers):
    with ThreadPoolExecutor(callers) as threads:
        list(threads.map(lambda _: request(), range(callers)))

def for_tenants():
    with ThreadPoolExecutor({len(TENANTS)}) as threads:
        list(threads.map(request, {TENANTS}))
"""
SQLALCHEMY = f"""{PYTHON}{SQLALCHEMY_MODEL}
from sqlalchemy import create_engine, event, func, select, update

engine = create_engine("postgresql+psycopg://", pool_size={POOL_SIZE}, max_overflow=0)
sessions = orm.sessionmaker(engine, expire_on_commit=False)

def debit(session, locks=locks):
{indent(PAGE["sqlalchemy"], "    ")}

def request(tenant="public"):
    with sessions() as session:
        @event.listens_for(session, "after_begin")
        def choose_tenant(session, transaction, connection):
            connection.exec_driver_sql("SET LOCAL search_path TO " + tenant)

        with session.begin():
            earlier = session.get(Account, 42)
        debit(session)

def in_loop():
    with sessions() as session:
        for _ in session.execute({SQLALCHEMY_CURSOR}):
            debit(session)

def credit_and_debit():
    with sessions() as session:
        session.execute(update(Account).values(balance=110))
        debit(session, ticketing.sync.connect(wait_timeout=0.1))

def in_transaction():
    with sessions.begin() as session:
        debit(session)

def own_test():
    with engine.connect() as connection:
        connection.begin()
        session = sessions(bind=connection, join_transaction_mode="create_savepoint")
        debit(session, FakeSyncClient())
        assert session.scalar(select(Account.balance)) == 90
"""
# Like a replica that lags, the second connection doesn't see the claim.
DJANGO = f"""{PYTHON}
import django, django.test
from django.conf import settings
from django.db import connection, transaction

class Router:
    def db_for_read(self, model, **hints): return "replica"
    def db_for_write(self, model, **hints): return "default"

database = dict(ENGINE="django.db.backends.postgresql", NAME="postgres")
settings.configure(DATABASES=dict(default=database, replica=database), DATABASE_ROUTERS=[])
django.setup()
{DJANGO_MODEL}
def debit(locks=locks):
    earlier = Account.objects.get(id=42)
{indent(PAGE["django"], "    ")}

def request(tenant="public"):
    connection.cursor().execute("SET search_path TO " + tenant)
    debit()
    django.db.close_old_connections()

def in_loop():
    for _ in {DJANGO_CURSOR}:
        debit()

@transaction.atomic
def credit_and_debit():
    Account.objects.update(balance=110)
    debit(ticketing.sync.connect(wait_timeout=0.1))

in_transaction = transaction.atomic(debit)
own_test = unittest.main

class DebitTest(django.test.TestCase):
    def test_debit(self):
        debit(FakeSyncClient())
        assert Account.objects.get().balance == 90
"""
RUBY = f"""
require "active_record"
require "ticketing"
require "ticketing/testing"

ActiveRecord::Base.establish_connection(
  "postgresql:///postgres?pool={POOL_SIZE}&checkout_timeout={PATIENCE_S}"
)
class Account < ActiveRecord::Base; end
Lock = Struct.new(:client).new(Ticketing.connect)

def request
  Account.connection.enable_query_cache!
  debit(Account.find(42))
end

def at_once(callers) = for_tenants(["public"] * callers)

def for_tenants(tenants = {TENANTS})
  tenants.map do |tenant|
    Thread.new do
      Account.connection.schema_search_path = tenant + ",public"
      request
    ensure
      ActiveRecord::Base.connection_pool.release_connection
    end
  end.each(&:join)
end

def in_transaction = Account.transaction {{ request }}

def in_loop
  rows = "SELECT generate_series(1, {CURSOR_ROWS})"
  Account.connection.execute("DECLARE orders CURSOR WITH HOLD FOR " + rows)
  while (batch = Account.connection.execute("FETCH 2 FROM orders")).any?
    batch.each {{ request }}
  end
end

def credit_and_debit
  Lock.client = Ticketing.connect(wait_timeout: 0.1)
  Account.transaction do
    Account.update_all(balance: 110)
    request
  end
end

def own_test
  require "active_record/fixtures"
  require "minitest"
  Lock.client = Ticketing::Testing::FakeClient.new
  result = Class.new(ActiveSupport::TestCase) do
    include ActiveRecord::TestFixtures
    def test_debit = assert_difference("Account.find(42).balance", -10) {{ request }}
  end.new("test_debit").run
  abort result.to_s unless result.passed?
end
"""
ACTIVE_RECORD = f"""{RUBY}
def debit(earlier, locks: Lock.client, account_id: 42, amount: 10)
{PAGE["active record"]}
end
"""
SIDEKIQ = f"""{RUBY}
require "sidekiq"
class Debit < ActiveRecord::Base; end
{DEBIT_JOB}
def debit(_) = DebitJob.new.perform(42, Object.new.object_id, 10)
"""
PROGRAMS = {
    "sqlalchemy": SQLALCHEMY,
    "django": DJANGO,
    "django with a pool": edited(DJANGO, ('NAME="postgres"', rf"\g<0>, {DJANGO_POOL}")),
    "active record": ACTIVE_RECORD,
    "sidekiq": SIDEKIQ,
}
