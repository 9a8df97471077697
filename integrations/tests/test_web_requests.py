"""Runs the Django and FastAPI recipes on PostgreSQL, with callers that overlap or leave.

Most tests use no fence, because a claim would hide a commit that comes after the release.
"""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from textwrap import dedent, indent

import pytest
import ticketing.sync
import two_debits
from bank import page_recipe
from orm_programs import DJANGO_CURSOR, DJANGO_POOL, SQLALCHEMY_CURSOR
from orm_situations import POOL_SIZE, SITUATIONS, TENANTS, Example
from pair import PATIENCE_S, Instance
from python_apps import PATH, PAY, blocks, edited, page_text, write_django_site, write_modules
from ticketing_conformance.polling import eventually
from ticketing_conformance.time_scale import TIME_SCALE
from two_debits import BOTH_DEBITS, DJANGO_MODEL, NO_DEBIT, ONE_DEBIT, SQLALCHEMY_MODEL

account, database = two_debits.account, two_debits.database
pytestmark = pytest.mark.xdist_group("web requests")

DJANGO_SETTINGS = f"""
DATABASES["default"] = dict(
    ENGINE="django.db.backends.postgresql", NAME="postgres", ATOMIC_REQUESTS=True, {DJANGO_POOL}
)
"""
DJANGO_SHOP = f"""{DJANGO_MODEL}
def charge(order_id, token, account=None):
    account = account or Account.objects.get(id=order_id)
    account.balance -= 10
    account.save()
"""
FASTAPI_SHOP = f"""{SQLALCHEMY_MODEL}
import asyncio, gc
from sqlalchemy import String, select, update
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

gc.disable()  # A quiet application may not collect an abandoned generator for a long time.
engine = create_async_engine("postgresql+psycopg://", pool_size={POOL_SIZE}, max_overflow=0)
sessions = async_sessionmaker(engine, expire_on_commit=False)

async def get_session():
    async with sessions() as session:
        async with session.begin():
            session.info["earlier"] = await session.get(Account, 42)
        yield session
        await session.commit()

async def charge(session, order_id, token):
    account = await session.get(Account, order_id)
    account.balance -= 10

async def export_rows():
    while True:
        yield bytes(2**22)  # One row fills the socket's buffers.
        await asyncio.sleep(0)
"""
FASTAPI_MAIN, FASTAPI_LOGIN, FASTAPI_EXPORT, _ = blocks("fastapi")
EXPORT = b"GET /export HTTP/1.1\r\nHost: localhost\r\n\r\n"
MIDDLEWARE = (
    r"\Z",
    """
@app.middleware("http")
async def pass_on(request, call_next):
    return await call_next(request)
""",
)

CLASS_DECORATOR = '@method_decorator(transaction.non_atomic_requests, name="dispatch")'
VIEW_SET = (
    r"\Z",
    """
from django.utils.decorators import method_decorator
from rest_framework.viewsets import ViewSet

class Orders(ViewSet):
    create = staticmethod(pay)

pay = Orders.as_view({"post": "create"})
""",
)
DECORATED = ("class Orders", f"{CLASS_DECORATOR}\nclass Orders")
EARLY_READ = ("def pay.*", r"\g<0>\n    import shop; earlier = shop.Account.objects.get(id=42)")
HANGS = (r"\Z", "    import time; print('saved', flush=True); time.sleep(3600)")
CASES = {
    "django": ("django", [EARLY_READ], BOTH_DEBITS),
    "django, the earlier object": (
        "django",
        [EARLY_READ, ("ticket.token", "ticket.token, earlier")],
        ONE_DEBIT,
    ),
    "view set": ("django", [VIEW_SET, DECORATED], BOTH_DEBITS),
    "view set, late commit": ("django", [VIEW_SET, ("durable=True", "")], ONE_DEBIT),
    "fastapi": ("fastapi", [], BOTH_DEBITS),
    "fastapi, nothing expired": ("fastapi", [(r"session.expire_all\(\)", "")], ONE_DEBIT),
    "fastapi, late commit": ("fastapi", [(r", session.begin\(\)", "")], ONE_DEBIT),
}


class Site:
    """A page's application, which listens on a Unix socket."""

    def __init__(self, folder, account, stack):
        self.folder, self.account, self.stack = folder, account, stack

    def start(self, page, changes=(), shop_changes=(), options="", serve=""):
        changes = [("wait_timeout=5", f"wait_timeout={PATIENCE_S}"), *changes]
        if page == "django":
            views = edited(blocks(page)[0], *changes)
            write_django_site(
                self.folder, views, edited(DJANGO_SHOP, *shop_changes), DJANGO_SETTINGS
            )
            options += " --bind unix:socket"
        else:
            main = edited(FASTAPI_MAIN + FASTAPI_EXPORT, *changes)
            write_modules(self.folder, main=main, shop=edited(FASTAPI_SHOP, *shop_changes))
            options += " --uds socket"
        serve = serve or f"{blocks(page, 'sh')[-1].strip()} {options}"
        command = ["sh", "-c", f"exec {serve}"]
        variables = {"PATH": PATH, "HOME": str(self.folder), "XDG_RUNTIME_DIR": str(self.folder)}
        self.instance = self.stack.enter_context(
            Instance(command, self.folder, variables | self.account.variables, self.folder / "out")
        )
        self.instance.wait_for("Booting worker|Uvicorn running")

    def send(self, request):
        connection = self.stack.enter_context(socket.socket(socket.AF_UNIX))
        connection.settimeout(PATIENCE_S)
        connection.connect(str(self.folder / "socket"))
        connection.sendall(request)
        return connection

    def pay(self, user="public"):
        request = PAY.replace(b"Host:", f"Authorization: Bearer {user}\r\nHost:".encode())
        with self.send(request) as connection:
            return status(connection)


def status(connection):
    return int(connection.recv(4096).split()[1])


def wait_for_release(server):
    eventually(lambda: server.counters().tickets == 0, "the release")
    assert not server.counters().tickets_ended["lease_over"]


@pytest.fixture
def site(tmp_path, account):
    with ExitStack() as stack:
        yield Site(tmp_path, account, stack)


@pytest.mark.parametrize(("page", "changes", "balance"), CASES.values(), ids=CASES)
def test_only_the_wrong_ways_lose_a_debit(site, account, page, changes, balance):
    site.start(page, changes)
    assert account.debit_twice(site.pay) == [204, 204]
    assert account.balance() == balance


def fenced_charge(page):
    """Return the change that gives `charge` the statements of the fencing page."""
    if page == "django":
        body = page_recipe()["django"].partition("durable=True):\n")[2]
    else:
        body = page_recipe()["sqlalchemy"].partition("expire_all()\n")[2]
        body = edited(
            body, ("session.execute", r"await \g<0>"), (r"session.scalars.*\)\)", r"(await \g<0>)")
        )
    body = body.replace("ticket.", "").replace("account_id", "order_id").replace("amount", "10")
    return r"(def charge.*\n)(    .*\n)+", rf"\1{body}\n"


def django_caller(body):
    """Return the change that calls the page's view from another view, as `debit()`."""
    view = f"""
from django.db import connection
from shop import Account

@transaction.non_atomic_requests
def pay(request, order_id, printed=pay):
    debit = lambda: printed(request, order_id)
{indent(dedent(body), "    ")}
"""
    return r"\Z", view


def fastapi_caller(body):
    """Return the change that calls the page's route from another route, as `debit()`."""
    route = f"""
from shop import Account
from sqlalchemy import func, select, update

\\g<0>
async def call(order_id: int, locks: Locks, session: Session):
    debit = lambda: pay(order_id, locks, session)
{indent(dedent(body), "    ")}
"""
    return "@app.post.*", route


# Each user has the name of its tenant's schema.
LOGIN = (
    r"\Z",
    f"""
class User(orm.declarative_base()):
    __tablename__ = "pg_namespace"
    schema = orm.mapped_column("nspname", String, primary_key=True)

async def find_user(session, credentials):
    return await session.get(User, credentials)

{FASTAPI_LOGIN}""",
)
SHORT_WAIT = (r"wait_timeout=[\d.]+", "wait_timeout=0.1")
CALLERS = {
    "django": {
        "plain": EARLY_READ,
        "transaction": VIEW_SET,
        "tenant": django_caller("""
            tenant = request.headers["Authorization"].split()[1]
            connection.cursor().execute("SET search_path TO " + tenant)
            return debit()
        """),
        "loop": django_caller(f"return [debit() for _ in {DJANGO_CURSOR}][-1]"),
        "credit": django_caller("""
            with transaction.atomic():
                Account.objects.update(balance=110)
                response = debit()
                transaction.set_rollback(response.status_code != 204)
            return response
        """),
    },
    "fastapi": {
        "plain": fastapi_caller("await debit()"),
        "transaction": fastapi_caller("async with session.begin(): await debit()"),
        "tenant": fastapi_caller("await debit()"),
        "loop": fastapi_caller(f"""
            async for _ in await session.stream({SQLALCHEMY_CURSOR}):
                await debit()
        """),
        "credit": fastapi_caller("""
            await session.execute(update(Account).values(balance=110))
            await debit()
        """),
    },
}


@pytest.mark.parametrize("situation", SITUATIONS)
@pytest.mark.parametrize("page", CALLERS)
def test_the_example_passes(site, account, page, situation):
    def errors(caller, users=("public",), changes=()):
        login = [LOGIN] if (page, caller) == ("fastapi", "tenant") else []
        options = f"--threads {len(users)}" if page == "django" else ""
        site.start(page, [CALLERS[page][caller], *changes], [fenced_charge(page), *login], options)
        with ThreadPoolExecutor(len(users)) as threads:
            worst = max(threads.map(site.pay, users))
        if worst == 500:
            return site.instance.wait_for(r"(?m)^[\w.]{12,}: ")
        return "" if worst == 204 else f"status {worst}"

    with ticketing.sync.connect(account.server.url) as locks:
        example = Example(
            account.session,
            locks,
            "shop/orders/42",
            debit=lambda callers: errors("plain", ["public"] * callers),
            debit_in_transaction=lambda: errors("transaction"),
            debit_tenants=lambda: errors("tenant", TENANTS),
            debit_in_loop=lambda: errors("loop"),
            credit_and_debit=lambda: errors("credit", changes=[SHORT_WAIT]),
            waiters_keep_connections=page == "django",
        )
        situation(example)


def test_the_fastapi_login_refuses_an_unknown_user(site, account):
    site.start("fastapi", shop_changes=[LOGIN])
    assert site.pay("unknown") == 401
    assert account.balance() == NO_DEBIT


def test_the_page_shows_the_class_decorator():
    assert CLASS_DECORATOR in page_text("django")


@pytest.mark.parametrize(
    ("line", "read", "error"),
    [
        ("async def pay.*", "\n    await session.connection()", "is already begun"),
        (r"session.expire_all\(\)", '; session.info["earlier"].id', "MissingGreenlet"),
    ],
    ids=["a session in use", "an expired object"],
)
def test_a_misplaced_read_fails_the_fastapi_request(site, account, line, read, error):
    site.start("fastapi", [(line, rf"\g<0>{read}")])
    assert site.pay() == 500
    site.instance.wait_for(error)
    assert account.balance() == NO_DEBIT


@pytest.mark.parametrize("page", ["django", "fastapi"])
def test_a_request_outlasts_its_caller_and_sigterm(site, account, page):
    site.start(page)
    with account.commits_stopped():
        with site.send(PAY):
            eventually(account.waiters)
        site.instance.process.terminate()
        site.instance.wait_for("Handling signal: term|Waiting for (background tasks|connections)")
        assert account.server.counters().tickets == 1
    wait_for_release(account.server)
    assert account.balance() == ONE_DEBIT


def test_the_timeout_of_gunicorn_rolls_back_and_releases(site, account):
    site.start("django", shop_changes=[HANGS], options=f"--timeout {3 * TIME_SCALE:.0f}")
    site.send(PAY)
    site.instance.wait_for("(?s)saved.*WORKER TIMEOUT")
    wait_for_release(account.server)
    assert account.balance() == NO_DEBIT


def test_with_threads_only_a_fixed_lease_frees_a_hung_views_key(site, account):
    lease = (r"\) as ticket", f", lease={6 * TIME_SCALE}, auto_extend=False) as ticket")
    site.start("django", [lease], [HANGS], f"--threads 2 --timeout {3 * TIME_SCALE:.0f}")
    site.send(PAY)
    site.instance.wait_for("saved")
    eventually(lambda: account.server.counters().tickets_ended["lease_over"], "expiry", PATIENCE_S)
    assert "WORKER TIMEOUT" not in site.instance.output.read_text()


def test_a_cancelled_async_view_keeps_its_key_until_its_thread_ends(site, account):
    view = """
import asyncio
from asgiref.sync import sync_to_async

@transaction.non_atomic_requests
async def pay(request, order_id, work=sync_to_async(pay)):
    task = asyncio.current_task()
    def watch():
        if task.cancelling():
            print("cancelled", flush=True)
        else:
            task.get_loop().call_later(0.02, watch)
    watch()
    return await work(request, order_id)
"""
    site.start("django", [(r"\Z", view)], serve="uvicorn web.asgi:application --uds socket")
    with account.commits_stopped():
        with site.send(PAY):
            eventually(account.waiters)
        site.instance.wait_for("cancelled")
        assert account.server.counters().tickets == 1
    wait_for_release(account.server)
    assert account.balance() == ONE_DEBIT


@pytest.mark.parametrize("changes", [[], [MIDDLEWARE]], ids=["plain", "middleware"])
def test_a_stream_holds_its_key_until_the_browser_leaves(site, account, changes):
    site.start("fastapi", [('"export", ', '"export", wait_timeout=0, '), *changes])
    with site.send(EXPORT) as browser:
        assert status(browser) == 200
        assert status(site.send(EXPORT)) == 503
    wait_for_release(account.server)


@pytest.mark.parametrize("changes", [[], [MIDDLEWARE]], ids=["plain", "middleware"])
def test_a_stream_that_nobody_reads_ends_with_its_lease(site, account, changes):
    site.start("fastapi", [("lease=600", f"lease={TIME_SCALE}"), *changes])
    browser = site.send(EXPORT)
    assert status(browser) == 200
    eventually(lambda: account.server.counters().tickets == 0, "the end of the lease")
    with browser.makefile("rb") as response:
        rest = response.read(2**26)
    looks_complete = rest.endswith(b"\r\n0\r\n\r\n")
    assert looks_complete == (MIDDLEWARE in changes)
    assert len(rest) < 2**26
    site.instance.wait_for("LostError")


def test_a_lock_in_the_generator_outlasts_the_browser(site, account):
    route = f"""
@app.get("/export")
async def export(locks: Locks):
    async def rows():
        async with locks.acquire("export", lease={TIME_SCALE}):
            while True:
                yield bytes(2**22)

    return StreamingResponse(rows())
"""
    site.start("fastapi", [(r"(?s)@app.get.*", route), MIDDLEWARE])
    with site.send(EXPORT) as browser, browser.makefile("rb") as response:
        assert response.read(4096).endswith(b"\0")
    with (
        ticketing.sync.connect(account.server.url) as client,
        pytest.raises(ticketing.WaitTimeoutError),
    ):
        client.acquire("shop/export", wait_timeout=2 * TIME_SCALE)
