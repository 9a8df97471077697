"""Runs the ORM examples of docs/fencing.md on PostgreSQL, after a read like that of a 404 check."""

import shutil
import subprocess
import sys

import pytest
import two_debits
from bank import page_recipe
from pair import PATIENCE_S
from python_apps import edited
from ticketing_server.driver.environment import clean_environment
from two_debits import BOTH_DEBITS, DJANGO_MODEL, NO_DEBIT, ONE_DEBIT, SQLALCHEMY_MODEL

from tools.builds.environments import ROOT

account, database = two_debits.account, two_debits.database
pytestmark = pytest.mark.xdist_group("orms")

PAGE = page_recipe()
PYTHON = """
import ticketing.sync

locks, account_id, amount = ticketing.sync.connect(), 42, 10
"""
SQLALCHEMY = f"""{PYTHON}{SQLALCHEMY_MODEL}
from sqlalchemy import create_engine, select, update

session = orm.Session(create_engine("postgresql+psycopg://"), expire_on_commit=False)
earlier = session.get(Account, 42)
{PAGE["sqlalchemy"]}
"""
DJANGO = f"""{PYTHON}
import django
from django.conf import settings
from django.db import transaction

database = dict(ENGINE="django.db.backends.postgresql", NAME="postgres")
settings.configure(DATABASES=dict(default=database))
django.setup()
{DJANGO_MODEL}
earlier = Account.objects.get(id=42)
{PAGE["django"]}
"""
ACTIVE_RECORD = f"""
require "active_record"
require "ticketing"

ActiveRecord::Base.establish_connection(adapter: "postgresql", database: "postgres")
class Account < ActiveRecord::Base; end
Account.connection.enable_query_cache!
locks, account_id, amount = Ticketing.connect, 42, 10
earlier = Account.find(42)
begin
{PAGE["active record"]}
end
"""
PROGRAMS = {"sqlalchemy": SQLALCHEMY, "django": DJANGO, "active record": ACTIVE_RECORD}
EARLIER_OBJECT = (r"account = .*", "account = earlier")
REPEATED_QUERY = (r"account = .*", "account = Account.find(42)")
NO_CLAIM = (r".*update_all.*", "")
NOT_CLEARED = (r".*clear_query_cache", "")
OUTER_TRANSACTION = ("begin", "Account.transaction do")
CASES = {
    **{orm: (orm, [], BOTH_DEBITS) for orm in PROGRAMS},
    "sqlalchemy, nothing expired": ("sqlalchemy", [(r"session.expire_all\(\)", "")], ONE_DEBIT),
    "django, the earlier object": ("django", [EARLIER_OBJECT], ONE_DEBIT),
    "active record, the earlier object": ("active record", [EARLIER_OBJECT], ONE_DEBIT),
    "query cache": ("active record", [REPEATED_QUERY, NO_CLAIM], BOTH_DEBITS),
    "query cache, not cleared": (
        "active record",
        [REPEATED_QUERY, NO_CLAIM, NOT_CLEARED],
        ONE_DEBIT,
    ),
    "outer transaction": ("active record", [OUTER_TRANSACTION], BOTH_DEBITS),
    "outer transaction, no claim": (
        "active record",
        [OUTER_TRANSACTION, REPEATED_QUERY, NO_CLAIM],
        ONE_DEBIT,
    ),
}


def debit(orm, account, changes=()):
    command = [sys.executable, "-c"]
    if orm == "active record":
        gems = ["ruby", "-e", "gem 'activerecord'; gem 'pg'"]
        if not shutil.which("ruby") or subprocess.run(gems, timeout=PATIENCE_S).returncode:
            pytest.skip("Active Record or pg is missing: run ./nox -s toolchains")
        command = ["ruby", f"-I{ROOT}/clients/ruby/lib", "-e"]
    command.append(edited(PROGRAMS[orm], *changes))
    subprocess.run(
        command, env=clean_environment() | account.variables, timeout=PATIENCE_S, check=True
    )


@pytest.mark.parametrize(("orm", "changes", "balance"), CASES.values(), ids=CASES)
def test_only_the_wrong_ways_lose_a_debit(account, orm, changes, balance):
    account.debit_twice(lambda: debit(orm, account, changes))
    assert account.balance() == balance


@pytest.mark.parametrize(
    ("orm", "error"),
    [
        ("sqlalchemy", "NoResultFound"),
        ("django", "DoesNotExist"),
        ("active record", "RecordNotFound"),
    ],
)
def test_a_newer_claim_is_an_error(account, capfd, orm, error):
    account.session.run("UPDATE accounts SET fence = :token", token=2**63 - 1)
    with pytest.raises(subprocess.CalledProcessError):
        debit(orm, account)
    assert error in capfd.readouterr().err
    assert account.balance() == NO_DEBIT
