"""Runs the statements of docs/fencing.md against real databases, in every order of their steps.

A is the holder that was paused, and B its successor. `pytest -s` prints the number of orders.
docs/tests/test_recipes.py pauses a real holder.
"""

import math
import sqlite3
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from typing import Any

import pytest
from bank import LAYOUTS, RedisTeller, SqlTeller, Work, audit, page_recipe
from databases import LEVELS, Database, running
from interleaving import Holder, every_order

TOKEN = 1885625444907089921
"""As a floating-point number, it equals the tokens that follow it."""
PAGE = page_recipe()
SQL = ("postgresql", "mysql", "sqlite")
type Job = Callable[[Any], Work]


@dataclass(frozen=True)
class Scenario:
    jobs: Sequence[Job]
    """What A, B and C do."""
    layouts: Sequence[str] = ("autocommit", "claim first", "one transaction")
    valid: str = "B"
    tokens: Sequence[int] = (TOKEN, TOKEN + 1, TOKEN + 2)
    write: str = "write"
    databases: Sequence[str] = tuple(LEVELS)


def debit(account: int = 1, writes: int = 1) -> Job:
    return lambda teller: teller.debit({account: 10}, writes)


def transfer(teller: SqlTeller) -> Work:
    return teller.debit({1: 30, 2: -30})


def read(teller: SqlTeller) -> Work:
    return teller.read_twice(1)


def put(account: int, balance: int | None) -> Job:
    return lambda teller: teller.replace(account, balance)


def pay(order: int) -> Job:
    return lambda teller: teller.pay_once(1, order, 10)


CLAIM_FIRST = ("claim first",)
CLONES = (TOKEN, TOKEN)
SCENARIOS = {
    "two debits": Scenario([debit(), debit()], tuple(LAYOUTS)),
    "a longer token": Scenario([debit(), debit()], CLAIM_FIRST, tokens=(10**18 - 1, 10**18)),
    "repeated writes": Scenario([debit(writes=2), debit(writes=2)]),
    "transfer, debit": Scenario([transfer, debit(2)], CLAIM_FIRST, databases=SQL),
    "debit, transfer": Scenario([debit(2), transfer], CLAIM_FIRST, databases=SQL),
    "writer, reader": Scenario([debit(), read], write="shared write"),
    "reader, writer": Scenario([read, debit()], write="shared write"),
    "writer, writer": Scenario([debit(), debit()], write="shared write"),
    "two readers": Scenario([read, read], valid="AB"),
    "writer, two readers": Scenario(
        [debit(), read, read], ("autocommit",), valid="BC", write="shared write"
    ),
    "insert, delete": Scenario([put(3, 50), put(3, None)], CLAIM_FIRST),
    "insert, insert": Scenario([put(3, 50), put(3, 70)], CLAIM_FIRST),
    "update, delete": Scenario([put(1, 50), put(1, None)], CLAIM_FIRST),
    "delete, insert": Scenario([put(1, None), put(1, 70)], CLAIM_FIRST),
    "a repeated order": Scenario([pay(7), pay(7)], CLAIM_FIRST, databases=SQL),
    "clones, one order": Scenario([pay(7), pay(7)], CLAIM_FIRST, "AB", CLONES, databases=SQL),
    "clones, two orders": Scenario([pay(7), pay(8)], CLAIM_FIRST, "AB", CLONES, databases=SQL),
}


@pytest.fixture(scope="module")
def databases() -> Iterator[Callable[[str], Database]]:
    """Return a function that starts each database on first use."""
    started: dict[str, Database] = {}
    with ExitStack() as stack:

        def get(name: str) -> Database:
            if name not in started:
                started[name] = stack.enter_context(running(name))
            return started[name]

        yield get


def case(database: str, detail: str) -> Any:
    """Return parameters that keep a database's tests on one worker, so that it starts once."""
    return pytest.param(database, detail, marks=pytest.mark.xdist_group(database))


def faults(
    database: Database,
    level: str,
    scenario: Scenario,
    recipe: Mapping[str, str],
    counts: Counter[str],
) -> Iterator[str]:
    """Try every order of a scenario, count the orders, and yield whatever the audit finds."""
    teller = RedisTeller if database.name == "redis" else SqlTeller
    if database.name == "mysql":
        recipe = {**recipe, "upsert": recipe["mysql upsert"]}
    with ExitStack() as stack:
        observer, *sessions = (
            stack.enter_context(closing(database.connect(level, recipe)))
            for _ in range(len(scenario.jobs) + 1)
        )
        teller.create(observer, recipe)
        is_new = True
        for layout in ["autocommit"] if database.name == "redis" else scenario.layouts:

            def start(layout: str = layout) -> list[Holder]:
                nonlocal is_new
                if not is_new:  # The first order gets the rows from before the ALTER TABLE.
                    teller.reset(observer, recipe)
                is_new = False
                return [
                    Holder(name, token, LAYOUTS[layout](job(teller(recipe, token, scenario.write))))
                    for name, token, job in zip("ABC", scenario.tokens, scenario.jobs, strict=False)
                ]

            for order in every_order(start, sessions, observer):
                counts.update(orders=1, waited=order.has_waited, retried=order.has_retried)
                for fault in audit(order.holders, scenario.valid, teller.balances(observer)):
                    yield f"{fault} ({layout}: {', '.join(order.steps)})"


@pytest.mark.parametrize(("name", "level"), [case(n, one) for n in LEVELS for one in LEVELS[n]])
def test_the_page_is_right_in_every_order(
    databases: Callable[[str], Database], name: str, level: str
) -> None:
    counts: Counter[str] = Counter()
    for title, scenario in SCENARIOS.items():
        if name in scenario.databases:
            assert not list(faults(databases(name), level, scenario, PAGE, counts)), title
    print(f"\n{name}, {level}: {dict(counts)}")
    if name in SQL:
        assert counts["retried" if name == "sqlite" else "waited"] > 0


def test_no_order_is_left_out(databases: Callable[[str], Database]) -> None:
    """Readers in autocommit mode never wait or stop, so their three steps mix freely."""
    scenario = replace(SCENARIOS["two readers"], layouts=["autocommit"])
    counts: Counter[str] = Counter()
    assert not list(faults(databases("sqlite"), "WAL DEFERRED", scenario, PAGE, counts))
    assert counts["orders"] == math.comb(6, 3)


@dataclass(frozen=True)
class Mistake:
    """A change to the page's statements, and the fault that the audit must then report."""

    scenario: Scenario
    changes: Mapping[str, str]
    fault: str
    databases: Sequence[str] = SQL


def edited(name: str, old: str, new: str) -> dict[str, str]:
    assert old in PAGE[name], f"the page's {name} no longer contains {old}"
    return {name: PAGE[name].replace(old, new)}


NOTHING = "SELECT 1"
LOST_DEBIT = "account 1 has 90, not 80"
REJECTED = "holds the key, but was rejected"
ONLY_THE_WRITE = {
    "claim": NOTHING,
    "read": PAGE["select"],
    "write": "UPDATE accounts SET balance = :balance, fence = :token"
    " WHERE id = :id AND fence <= :token",
}
MISTAKES = {
    "only the write is checked": Mistake(SCENARIOS["two debits"], ONLY_THE_WRITE, LOST_DEBIT),
    "only the write is checked in Redis": Mistake(
        SCENARIOS["two debits"],
        {
            "redis claim": "return redis.call('HGET', KEYS[1], 'balance')",
            **edited(
                "redis write",
                "redis.call('HGET', KEYS[1], 'fence') ~= ARGV[1]",
                "(redis.call('HGET', KEYS[1], 'written') or '') > ARGV[1]",
            ),
        },
        LOST_DEBIT,
        ["redis"],
    ),
    "changed rows are counted": Mistake(
        SCENARIOS["repeated writes"],
        {"mysql": "database = pymysql.connect(**settings)"},
        REJECTED,
        ["mysql"],
    ),
    "the column is nullable": Mistake(
        SCENARIOS["two debits"], edited("column", " NOT NULL DEFAULT 0", ""), REJECTED
    ),
    "the column is a float": Mistake(
        SCENARIOS["two debits"],
        edited("column", "BIGINT", "DOUBLE PRECISION"),
        LOST_DEBIT,
        ["postgresql", "mysql"],
    ),
    "an insert isn't checked": Mistake(
        SCENARIOS["insert, delete"], {"check": NOTHING}, "account 3 has 50, not None"
    ),
    "the fence is deleted with the row": Mistake(
        SCENARIOS["update, delete"],
        {"delete": PAGE["delete"] + "; DELETE FROM fences WHERE id = :id"},
        "account 1 has 50, not None",
    ),
    "the check locks nothing": Mistake(
        SCENARIOS["insert, delete"],
        {"check": "SELECT 1 FROM fences WHERE id = :id AND fence = :token"},
        "account 3 has 50, not None",
        ["postgresql", "mysql"],
    ),
    "the hash is deleted": Mistake(
        SCENARIOS["update, delete"],
        edited("redis write", "'HDEL', KEYS[1], 'balance'", "'DEL', KEYS[1]"),
        "account 1 has 50, not None",
        ["redis"],
    ),
    "Lua compares numbers": Mistake(
        SCENARIOS["two debits"],
        edited("redis claim", "#a < #b or (#a == #b and a < b)", "tonumber(a) < tonumber(b)"),
        REJECTED,
        ["redis"],
    ),
    "Lua accepts a rounded token": Mistake(
        SCENARIOS["two debits"],
        edited(
            "redis write",
            "redis.call('HGET', KEYS[1], 'fence') ~= ARGV[1]",
            "tonumber(ARGV[1]) < tonumber(redis.call('HGET', KEYS[1], 'fence'))",
        ),
        LOST_DEBIT,
        ["redis"],
    ),
    "Lua ignores the length": Mistake(
        SCENARIOS["a longer token"],
        edited("redis claim", "#a < #b or (#a == #b and a < b)", "a < b"),
        REJECTED,
        ["redis"],
    ),
    "a reader doesn't claim": Mistake(
        Scenario([debit(), lambda teller: replace(read(teller), claims=[])], write="shared write"),
        edited("shared read", " AND fence >= :token", ""),
        "B read 100, not 90",
    ),
    "a reader ignores newer writes": Mistake(
        SCENARIOS["reader, writer"],
        edited("shared read", " AND written <= :token", ""),
        "A read 90, not 100",
    ),
    "readers share one column": Mistake(
        SCENARIOS["two readers"], {"shared read": PAGE["read"]}, REJECTED
    ),
    "an order isn't recorded": Mistake(
        SCENARIOS["a repeated order"], {"record": NOTHING}, "order 7 was paid twice"
    ),
    "clones rely on their token": Mistake(
        Scenario([debit(), debit()], valid="AB", tokens=CLONES), {}, LOST_DEBIT, tuple(LEVELS)
    ),
}
DEFAULT_LEVELS = {
    "postgresql": "READ COMMITTED",
    "mysql": "REPEATABLE READ",
    "sqlite": "DELETE DEFERRED",
    "redis": "scripts",
}


@pytest.mark.parametrize(
    ("name", "title"), [case(n, t) for n in LEVELS for t in MISTAKES if n in MISTAKES[t].databases]
)
def test_a_mistake_is_caught(databases: Callable[[str], Database], name: str, title: str) -> None:
    mistake = MISTAKES[title]
    recipe = {**PAGE, **mistake.changes}
    found = faults(databases(name), DEFAULT_LEVELS[name], mistake.scenario, recipe, Counter())
    with closing(found):
        assert any(mistake.fault in fault for fault in found)


def test_a_copy_accepts_lower_tokens_after_the_reset() -> None:
    with closing(sqlite3.connect(":memory:")) as copy:
        copy.execute("CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT)")
        copy.execute("INSERT INTO accounts VALUES (1, 100)")
        copy.execute(PAGE["column"])

        def claims(token: int) -> bool:
            return copy.execute(PAGE["claim"], {"id": 1, "token": token}).rowcount == 1

        assert (claims(TOKEN), claims(TOKEN - 1)) == (True, False)
        copy.execute(PAGE["reset"])
        assert claims(TOKEN - 1)


class Provider:
    """A payment provider that charges once for each idempotency key."""

    def __init__(self) -> None:
        self.charges: dict[str, int] = {}

    def charge(self, amount: int, idempotency_key: str) -> None:
        self.charges.setdefault(idempotency_key, amount)


@pytest.mark.parametrize(
    ("code", "total"),
    [
        pytest.param(PAGE["payment"], 10 + 25, id="the page"),
        pytest.param("provider.charge(amount, idempotency_key=token)", 20 + 25, id="the token"),
    ],
)
def test_two_holders_charge_an_order_once_unless_the_token_is_the_key(
    code: str, total: int
) -> None:
    provider = Provider()
    for token, (order, amount) in enumerate([(7, 10), (7, 10), (8, 25)], TOKEN):
        exec(code, {"provider": provider, "order": order, "amount": amount, "token": token})
    assert sum(provider.charges.values()) == total
