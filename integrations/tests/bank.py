"""A small bank whose holders use the statements in docs/fencing.md, and its audit."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from databases import Fenced, Result, Session
from interleaving import BEGIN, COMMIT, Fact, Holder, Step

from tools.builds.environments import ROOT
from tools.testing.code_blocks import parse_blocks

BALANCES = {1: 100, 2: 100}
"""The accounts at the start. There is no account 3."""
_OWN_STATEMENTS = {
    "select": "SELECT balance FROM accounts WHERE id = :id",
    "insert": "INSERT INTO accounts (id, balance) VALUES (:id, :balance)",
    "update": "UPDATE accounts SET balance = :balance WHERE id = :id",
    "delete": "DELETE FROM accounts WHERE id = :id",
}
"""The unfenced statements that the page allows after its check."""


def page_recipe() -> dict[str, str]:
    """Return each statement and script of the page, by the name in the comment above it."""
    text = (ROOT / "docs/fencing.md").read_text("utf-8")
    recipe = dict(_OWN_STATEMENTS)
    for block in parse_blocks(text):
        names = block.label("test")
        assert names, f"this code block has no name:\n{block.code}"
        parts = block.code.split(";")[:-1] if block.language == "sql" else [block.code]
        recipe.update(zip(names.split(", "), map(str.strip, parts), strict=True))
    return recipe


@dataclass(frozen=True)
class Work:
    """The steps of one holder: its claims, and what follows them."""

    claims: list[Step]
    rest: list[Step]


_SNAPSHOT = Step("looks", lambda session: _ignore(session.run("SELECT COUNT(*) FROM accounts")))
LAYOUTS: dict[str, Callable[[Work], list[Step]]] = {
    "autocommit": lambda work: [*work.claims, *work.rest],
    "claim first": lambda work: [*work.claims, BEGIN, *work.rest, COMMIT],
    "one transaction": lambda work: [BEGIN, *work.claims, *work.rest, COMMIT],
    "old snapshot": lambda work: [BEGIN, _SNAPSHOT, *work.claims, *work.rest, COMMIT],
}
"""The ways to divide a holder's steps into transactions."""


def _ignore(_: Result) -> None:
    return None


class SqlTeller:
    """Makes the steps of one holder. `write` names the statement with which it writes."""

    def __init__(self, recipe: Mapping[str, str], token: int, write: str = "write") -> None:
        self.recipe = recipe
        self.token = token
        self._write = write
        self._seen: dict[int, int | None] = {}

    @staticmethod
    def create(session: Session, recipe: Mapping[str, str]) -> None:
        """Apply the page's changes to a table that already has rows."""
        for table in ("accounts", "fences", "debits"):
            session.run(f"DROP TABLE IF EXISTS {table}")
        session.run("CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL)")
        for account, balance in BALANCES.items():
            session.run(recipe["insert"], id=account, balance=balance)
        for name in ("column", "written column", "fence table", "debits table"):
            session.run(recipe[name])

    @staticmethod
    def reset(session: Session, recipe: Mapping[str, str]) -> None:
        for table in ("accounts", "fences", "debits"):
            session.run(f"DELETE FROM {table}")
        for account, balance in BALANCES.items():
            session.run(recipe["insert"], id=account, balance=balance)

    @staticmethod
    def balances(session: Session) -> dict[int, int]:
        return {row[0]: row[1] for row in session.run("SELECT id, balance FROM accounts").rows}

    def debit(self, amounts: Mapping[int, int], writes: int = 1) -> Work:
        """Read each account, and write its new balance this many times."""
        steps = [self._read(account, "read") for account in amounts]
        for account, amount in amounts.items():
            steps += [self._store(account, amount, self._write, n > 0) for n in range(writes)]
        return Work([self._claim(account) for account in amounts], steps)

    def read_twice(self, account: int) -> Work:
        return Work([self._claim(account)], [self._read(account, "shared read")] * 2)

    def replace(self, account: int, balance: int | None) -> Work:
        """Insert or update an account, or delete it, with the table of fences."""

        def change(session: Session) -> Fact:
            name = "insert" if self._seen[account] is None else "update"
            for statement in self.recipe["delete" if balance is None else name].split(";"):
                session.run(statement, id=account, balance=balance)
            return Fact("set", account, balance)

        def select(session: Session) -> Fact:
            rows = self._run(session, "select", id=account).rows
            self._seen[account] = rows[0][0] if rows else None
            return Fact("read", account, self._seen[account])

        check = Step("checks", lambda session: _ignore(self._match(session, "check", id=account)))
        steps = [check, Step("reads", select), Step("changes", change)]
        return Work([self._claim(account, "upsert")], steps)

    def pay_once(self, account: int, order: int, amount: int) -> Work:
        def record(session: Session) -> Fact:
            self._run(session, "record", order=order)
            return Fact("order", order)

        def debit(session: Session) -> Fact:
            self._match(session, "debit", id=account, amount=amount)
            return Fact("debit", account, amount)

        return Work([self._claim(account)], [Step("records", record), Step("debits", debit)])

    def _claim(self, account: int, name: str = "claim") -> Step:
        return Step("claims", lambda session: _ignore(self._run(session, name, id=account)))

    def _read(self, account: int, name: str) -> Step:
        def read(session: Session) -> Fact:
            ((self._seen[account],),) = self._match(session, name, id=account).rows
            return Fact("read", account, self._seen[account])

        return Step("reads", read)

    def _store(self, account: int, amount: int, name: str, is_repeat: bool) -> Step:
        def write(session: Session) -> Fact | None:
            seen = self._seen[account]
            assert seen is not None
            self._match(session, name, id=account, balance=seen - amount)
            return None if is_repeat else Fact("debit", account, amount)

        return Step("writes", write)

    def _run(self, session: Session, name: str, **values: object) -> Result:
        return session.run(self.recipe[name], token=self.token, **values)

    def _match(self, session: Session, name: str, **values: object) -> Result:
        result = self._run(session, name, **values)
        if result.count == 0:
            raise Fenced
        return result


class RedisTeller:
    """Makes the same steps from the page's scripts, of which one both claims and reads."""

    def __init__(self, recipe: Mapping[str, str], token: int, write: str = "") -> None:
        self.recipe = recipe
        self.token = token
        self._seen: dict[int, int | None] = {}

    @staticmethod
    def reset(session: Session, recipe: Mapping[str, str]) -> None:
        session.connection.flushdb()
        for account, balance in BALANCES.items():
            session.connection.hset(f"accounts:{account}", "balance", balance)

    create = reset

    @staticmethod
    def balances(session: Session) -> dict[int, int]:
        found = {n: session.connection.hget(f"accounts:{n}", "balance") for n in (1, 2, 3)}
        return {account: int(balance) for account, balance in found.items() if balance is not None}

    def debit(self, amounts: Mapping[int, int], writes: int = 1) -> Work:
        ((account, amount),) = amounts.items()

        def write(session: Session) -> Fact:
            seen = self._seen[account]
            assert seen is not None
            self._run(session, "redis write", account, balance=seen - amount)
            return Fact("debit", account, amount)

        repeat = Step("writes", lambda session: write(session) and None)
        return Work([self._claim(account)], [Step("writes", write), *[repeat] * (writes - 1)])

    def read_twice(self, account: int) -> Work:
        return Work([self._claim(account)], [self._claim(account)])

    def replace(self, account: int, balance: int | None) -> Work:
        def change(session: Session) -> Fact:
            values = {} if balance is None else {"balance": balance}
            self._run(session, "redis write", account, **values)
            return Fact("set", account, balance)

        return Work([self._claim(account)], [Step("changes", change)])

    def _claim(self, account: int) -> Step:
        def claim(session: Session) -> Fact:
            ((balance,),) = self._run(session, "redis claim", account).rows
            self._seen[account] = None if balance is None else int(balance)
            return Fact("read", account, self._seen[account])

        return Step("reads", claim)

    def _run(self, session: Session, name: str, account: int, **values: object) -> Result:
        return session.run(self.recipe[name], key=f"accounts:{account}", token=self.token, **values)


def audit(holders: Sequence[Holder], valid: str, balances: Mapping[int, int]) -> Iterator[str]:
    """Yield each way in which the result differs from holders that took turns in token order.

    `valid` has the names of the holders whose tickets are still held.
    """
    expected: dict[int, int] = dict(BALANCES)
    orders: set[int] = set()
    for holder in sorted(holders, key=lambda holder: holder.token):
        if holder.is_fenced and holder.name in valid:
            yield f"{holder.name} holds the key, but was rejected"
        for fact in holder.facts:
            match fact:
                case Fact("read", account, seen) if seen != expected.get(account):
                    yield f"{holder.name} read {seen}, not {expected.get(account)}"
                case Fact("debit", account, int(amount)):
                    expected[account] -= amount
                case Fact("set", account, None):
                    expected.pop(account, None)
                case Fact("set", account, int(balance)):
                    expected[account] = balance
                case Fact("order", order):
                    if order in orders:
                        yield f"order {order} was paid twice"
                    orders.add(order)
    for account in sorted({*expected, *balances}):
        if balances.get(account) != expected.get(account):
            yield f"account {account} has {balances.get(account)}, not {expected.get(account)}"
