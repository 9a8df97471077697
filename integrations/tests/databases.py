"""Starts private PostgreSQL, MySQL and Redis servers, and gives them and SQLite one interface.

The servers listen only on Unix sockets in a temporary folder.
"""

import os
import re
import shutil
import signal
import sqlite3
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pymysql
import pytest
import redis
from pair import PATIENCE_S
from pymysql.constants import ER
from ticketing_conformance.polling import eventually

from tools.builds.toolchains import find_program

SQL_LEVELS = ("READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE")
LEVELS = {
    "postgresql": SQL_LEVELS,
    "mysql": SQL_LEVELS,
    # SQLite is always serializable, but its journal and its way to begin change who must wait.
    "sqlite": ("DELETE DEFERRED", "DELETE IMMEDIATE", "WAL DEFERRED", "WAL IMMEDIATE"),
    "redis": ("scripts",),
}


class Conflict(Exception):
    """The database asks for the transaction to be run again."""


class Duplicate(Exception):
    """A row with this primary key exists."""


class Fenced(Exception):
    """A newer holder has claimed the data."""


@dataclass(frozen=True)
class Result:
    count: int
    """The number of rows that the statement returned, or that the driver says it updated."""
    rows: Sequence[Sequence[Any]] = ()


class Session:
    """A connection to a SQL database, in autocommit mode."""

    begin = "BEGIN"

    def __init__(self, connection: Any) -> None:
        self.connection = connection

    def run(self, statement: str, **values: object) -> Result:
        """Run a statement with parameters such as `:token`."""
        with closing(self.connection.cursor()) as cursor:
            try:
                cursor.execute(self._for_driver(statement), values)
                rows = cursor.fetchall() if cursor.description else None
            except Exception as error:
                if kind := self._kind_of(error):
                    raise kind(str(error)) from error
                raise
            return Result(cursor.rowcount) if rows is None else Result(len(rows), rows)

    def roll_back(self) -> None:
        self.connection.rollback()

    def close(self) -> None:
        self.connection.close()

    def sees_waiting(self, other: Session) -> bool:
        """Return whether the server says that another session is waiting for a lock."""
        return False

    def _for_driver(self, statement: str) -> str:
        return re.sub(r":(\w+)", r"%(\1)s", statement)

    def _kind_of(self, error: Exception) -> type[Exception] | None:
        return None


class PostgresqlSession(Session):
    def __init__(self, folder: Path, level: str) -> None:
        settings: dict[str, Any] = {"host": str(folder), "port": 5432, "user": "postgres"}
        super().__init__(psycopg.connect(**settings, autocommit=True, prepare_threshold=None))
        self.run(f"SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL {level}")

    def sees_waiting(self, other: Session) -> bool:
        pid = other.connection.info.backend_pid
        return bool(self.run("SELECT pg_blocking_pids(:pid)", pid=pid).rows[0][0])

    def _kind_of(self, error: Exception) -> type[Exception] | None:
        if isinstance(error, psycopg.errors.SerializationFailure | psycopg.errors.DeadlockDetected):
            return Conflict
        return Duplicate if isinstance(error, psycopg.errors.UniqueViolation) else None


class MysqlSession(Session):
    def __init__(self, folder: Path, level: str, connect: str) -> None:
        """`connect` is Python code that makes `database` from `settings`."""
        settings = {"unix_socket": str(folder / "socket"), "user": "root", "autocommit": True}
        names: dict[str, Any] = {"pymysql": pymysql, "settings": settings | {"ssl_disabled": True}}
        exec(connect, names)
        super().__init__(names["database"])
        self.run("CREATE DATABASE IF NOT EXISTS bank")
        self.run("USE bank")
        self.run(f"SET SESSION TRANSACTION ISOLATION LEVEL {level}")
        ((self.thread,),) = self.run("SELECT PS_CURRENT_THREAD_ID()").rows

    def sees_waiting(self, other: Session) -> bool:
        assert isinstance(other, MysqlSession)
        # The tables in information_schema are cached, but this one is current.
        waits = "SELECT 1 FROM performance_schema.data_lock_waits WHERE requesting_thread_id = :id"
        return self.run(waits, id=other.thread).count > 0

    def _kind_of(self, error: Exception) -> type[Exception] | None:
        return {ER.LOCK_DEADLOCK: Conflict, ER.DUP_ENTRY: Duplicate}.get(error.args[0])


class SqliteSession(Session):
    """A busy database fails at once. Waiting would be the same as running the statement later."""

    def __init__(self, folder: Path, level: str) -> None:
        journal, locking = level.split()
        path = folder / f"{journal}.db"
        super().__init__(
            sqlite3.connect(path, timeout=0, isolation_level=None, check_same_thread=False)
        )
        self.begin = f"BEGIN {locking}"
        self.run(f"PRAGMA journal_mode = {journal}")
        self.run("PRAGMA synchronous = OFF")

    def _for_driver(self, statement: str) -> str:
        return statement

    def _kind_of(self, error: Exception) -> type[Exception] | None:
        name = getattr(error, "sqlite_errorname", "")
        if name.startswith("SQLITE_BUSY"):
            return Conflict
        return Duplicate if name == "SQLITE_CONSTRAINT_PRIMARYKEY" else None


class RedisSession(Session):
    def __init__(self, folder: Path) -> None:
        super().__init__(redis.Redis(unix_socket_path=str(folder / "socket")))
        self.connection.ping()

    def run(self, statement: str, **values: object) -> Result:
        """Run a script. The first value is its key, and the others are its arguments."""
        try:
            return Result(1, [[self.connection.eval(statement, 1, *values.values())]])
        except redis.ResponseError as error:
            if str(error).startswith("FENCED"):
                raise Fenced from error
            raise

    def roll_back(self) -> None:
        """Do nothing, because a script is a whole transaction."""


def _program(name: str) -> str:
    return find_program(name) or pytest.skip(f"{name} is missing: run ./nox -s toolchains")


@contextmanager
def _serving(
    command: Sequence[str],
    folder: Path,
    connect: Callable[[], Session],
    stop: signal.Signals = signal.SIGKILL,
    user: str | None = None,
) -> Iterator[None]:
    log = folder / "log"
    with log.open("wb") as file:
        server = subprocess.Popen(command, cwd=folder, stdout=file, stderr=file, user=user)

    def answers() -> bool:
        assert server.poll() is None, log.read_text()
        try:
            connect().close()
        except psycopg.OperationalError, pymysql.OperationalError, redis.ConnectionError:
            return False
        return True

    try:
        eventually(answers, log.read_text, PATIENCE_S, every_s=0.1)
        yield
    finally:
        server.send_signal(stop)
        server.wait()


@contextmanager
def postgresql(folder: Path) -> Iterator[None]:
    initdb = Path(_program("initdb")).resolve()
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root.
    if user:
        shutil.chown(folder, user)
    create = [str(initdb), "--no-sync", "--no-locale", "-Atrust", "-Upostgres", "data"]
    subprocess.run(create, cwd=folder, user=user, stdout=subprocess.DEVNULL, check=True)
    command = [str(initdb.with_name("postgres")), "-Ddata", "-p5432", f"-k{folder}"]
    command += ["--listen_addresses=", "--fsync=off", "--deadlock_timeout=10ms"]
    with _serving(
        command, folder, lambda: PostgresqlSession(folder, "SERIALIZABLE"), signal.SIGQUIT, user
    ):
        yield


@contextmanager
def mysql(folder: Path) -> Iterator[None]:
    mysqld = _program("mysqld")
    if "MariaDB" in subprocess.check_output([mysqld, "--version"], text=True):
        pytest.skip(f"{mysqld} is MariaDB: put MySQL 8 or newer before it on the PATH")
    command = [mysqld, "--no-defaults", f"--datadir={folder}/data", "--skip-log-bin"]
    command += [
        "--innodb-flush-log-at-trx-commit=0",
        f"--innodb-lock-wait-timeout={PATIENCE_S:.0f}",
    ]
    command += ["--user=root"] * (os.geteuid() == 0)
    subprocess.run([*command, "--initialize-insecure", "--log-error-verbosity=1"], check=True)
    command += ["--skip-networking", "--mysqlx=OFF", f"--socket={folder}/socket"]
    plain = "database = pymysql.connect(**settings)"
    with _serving(command, folder, lambda: MysqlSession(folder, "SERIALIZABLE", plain)):
        yield


@contextmanager
def redis_server(folder: Path) -> Iterator[None]:
    command = [_program("redis-server"), "--port", "0", "--unixsocket", "socket", "--save", ""]
    with _serving(command, folder, lambda: RedisSession(folder)):
        yield


@dataclass(frozen=True)
class Database:
    name: str
    folder: Path

    def connect(self, level: str, recipe: Mapping[str, str]) -> Session:
        """Open a session at one of this database's `LEVELS`, in the way that the recipe says."""
        match self.name:
            case "postgresql":
                return PostgresqlSession(self.folder, level)
            case "mysql":
                return MysqlSession(self.folder, level, recipe["mysql"])
            case "sqlite":
                return SqliteSession(self.folder, level)
        return RedisSession(self.folder)


@contextmanager
def running(name: str) -> Iterator[Database]:
    """Start the database with this name in `LEVELS`. Skip the test if it isn't installed."""
    serve = {"postgresql": postgresql, "mysql": mysql, "redis": redis_server}.get(name, nullcontext)
    # pytest's folders are too long for a socket, and closed to other users.
    with tempfile.TemporaryDirectory() as folder, serve(Path(folder)):
        yield Database(name, Path(folder))
