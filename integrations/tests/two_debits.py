"""Orders two debits of one account in PostgreSQL, so that a misplaced lock always loses one.

The first debit is stopped in its commit, until the second can get no further. The second has then
seen the old balance if it read before its acquire, or if the first released before its commit.
"""

from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest
from databases import Database, PostgresqlSession, running
from pair import PATIENCE_S
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerThread

BOTH_DEBITS, ONE_DEBIT, NO_DEBIT = 80, 90, 100
_TABLES = """
    DROP SCHEMA public CASCADE;
    CREATE SCHEMA public;
    CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT, fence BIGINT NOT NULL DEFAULT 0);
    INSERT INTO accounts VALUES (42, 100);
    CREATE TABLE debits (order_id BIGINT PRIMARY KEY);
    CREATE TABLE commits (balance BIGINT);
    CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM pg_advisory_xact_lock(1);
        INSERT INTO commits VALUES (NEW.balance);
        RETURN NULL;
    END $$;
    CREATE CONSTRAINT TRIGGER gate AFTER UPDATE OF balance ON accounts
        INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION gate();
"""
DJANGO_MODEL = """
from django.db import models

class Account(models.Model):
    balance = models.BigIntegerField()
    fence = models.BigIntegerField()

    class Meta:
        app_label, db_table = "shop", "accounts"
"""
SQLALCHEMY_MODEL = """
from sqlalchemy import BigInteger, orm

class Account(orm.declarative_base()):
    __tablename__ = "accounts"
    id = orm.mapped_column(BigInteger, primary_key=True)
    balance = orm.mapped_column(BigInteger)
    fence = orm.mapped_column(BigInteger)
"""


class Account:
    """Account 42, and the lock server that protects it. `variables` lead a program to both."""

    def __init__(self, session: PostgresqlSession, server: ServerThread) -> None:
        self.session = session
        self.server = server
        self.variables = {
            "TICKETING_URL": server.url,
            "PGHOST": session.connection.info.host,
            "PGPORT": "5432",
            "PGCLIENTENCODING": "UTF8",
            "PGUSER": "postgres",
        }

    def balance(self) -> int:
        return int(self.session.run("SELECT balance FROM accounts").rows[0][0])

    def waiters(self) -> int:
        """Count the callers that wait in the database or for a key."""
        blocked = self.session.run("SELECT 1 FROM pg_locks WHERE NOT granted").count
        return blocked + self.server.counters().waiters_attached

    @contextmanager
    def commits_stopped(self) -> Iterator[None]:
        self.session.run("SELECT pg_advisory_lock(1)")
        try:
            yield
        finally:
            self.session.run("SELECT pg_advisory_unlock(1)")

    def debit_twice[T](self, debit: Callable[[], T]) -> list[T]:
        """Return the results of both calls, once both have committed."""
        calls: list[Future[T]] = []

        def all_are_waiting() -> bool:
            for call in calls:
                if call.done():
                    call.result()  # Report a failure at once.
            return self.waiters() == len(calls)

        with ThreadPoolExecutor(2) as threads, self.commits_stopped():
            for _ in range(2):
                calls.append(threads.submit(debit))
                eventually(all_are_waiting, f"caller {len(calls)} to wait", PATIENCE_S)
        results = [call.result() for call in calls]
        eventually(lambda: self.session.run("SELECT 1 FROM commits").count == 2, "both commits")
        return results


@pytest.fixture(scope="module")
def database() -> Iterator[Database]:
    with running("postgresql") as started:
        yield started


@pytest.fixture
def account(database: Database) -> Iterator[Account]:
    session = PostgresqlSession(database.folder, "READ COMMITTED")
    with closing(session), ServerThread() as server:
        session.connection.execute(_TABLES)
        yield Account(session, server)
