"""An instance of the service in docs/migrating.md, which stops itself between its read and write.

Its arguments are the code of `pay`, and the folders of PostgreSQL and Redis.
"""

import os
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import ticketing.sync
from bank import page_recipe
from databases import Fenced, PostgresqlSession, RedisSession, Session


def debits(session: Session, after_read: Callable[[], object]) -> dict[str, Any]:
    """Return the two functions that the page leaves to its reader. Each takes 10 off a balance."""
    recipe = page_recipe()

    def change(read: str, write: str, **values: int) -> None:
        rows = session.run(recipe[read], **values).rows
        after_read()
        if not rows or not session.run(recipe[write], balance=rows[0][0] - 10, **values).count:
            raise Fenced

    def debit(account: int) -> None:
        change("select", "update", id=account)

    def fenced_debit(account: int, token: int) -> None:
        session.run(recipe["claim"], id=account, token=token)
        change("read", "write", id=account, token=token)

    return {"debit": debit, "fenced_debit": fenced_debit}


def main(code: str, postgresql: str, redis: str) -> None:
    session = PostgresqlSession(Path(postgresql), "READ COMMITTED")
    names = debits(session, lambda: os.kill(os.getpid(), signal.SIGSTOP))
    with ticketing.sync.connect(lease=3600) as client:
        names |= {"client": client, "redis": RedisSession(Path(redis)).connection}
        exec(code, names)
        names["pay"](1)


if __name__ == "__main__":
    main(*sys.argv[1:])
