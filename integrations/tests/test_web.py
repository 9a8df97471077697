"""Runs the Django and FastAPI recipes. The job ends with its transaction's commit."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
from pair import PATIENCE_S, check_pair
from python_apps import PATH, PAY, blocks, check_own_test, snippet, write_django_site, write_modules

DJANGO_SHOP = """
    import time
    from django.db import transaction
    from reports import record

    def charge(order, token):
        record("start", token)
        transaction.on_commit(lambda: (time.sleep(0.1), record("end", token)))
"""
FASTAPI_SHOP = """
    import asyncio, contextlib, contextvars
    from unittest.mock import Mock
    from reports import record

    charged = contextvars.ContextVar("charged")

    @contextlib.asynccontextmanager
    async def transaction():
        try:
            yield
            await asyncio.sleep(0.1)
        finally:
            record("end", charged.get())

    async def get_session():
        yield Mock(begin=transaction)

    async def charge(session, order, token):
        charged.set(token)
        record("start", token)
"""


def check_site(line: str, folder: Path) -> None:
    """Check the instances, which listen on `web$INSTANCE`, while a customer calls each."""
    statuses: set[bytes] = set()
    is_over = threading.Event()

    def call(instance: int) -> None:
        while not is_over.wait(0.02):
            with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
                connection.settimeout(PATIENCE_S)
                connection.connect(str(folder / f"web{instance}"))
                connection.sendall(PAY)
                statuses.update(connection.recv(4096).split()[1:2])

    variables = {"PATH": PATH, "HOME": str(folder), "XDG_RUNTIME_DIR": str(folder)}
    with ThreadPoolExecutor(3) as customers:
        calls = customers.map(call, range(3))
        try:
            check_pair(["sh", "-c", f"exec {line}"], folder, cwd=folder, variables=variables)
        finally:
            is_over.set()
        list(calls)
    assert statuses - {b"503"} == {b"204"}


@pytest.mark.parametrize("atomic_requests", [False, True])
def test_django(tmp_path: Path, atomic_requests: bool) -> None:
    settings = f'DATABASES["default"]["ATOMIC_REQUESTS"] = {atomic_requests}'
    write_django_site(tmp_path, snippet("django"), DJANGO_SHOP, settings)
    _, serve = blocks("django", "sh")
    check_site(f"{serve.strip()} --bind unix:web$INSTANCE", tmp_path)


def test_fastapi(tmp_path: Path) -> None:
    write_modules(tmp_path, main=snippet("fastapi"), shop=FASTAPI_SHOP)
    (serve,) = blocks("fastapi", "sh")
    check_site(f"{serve.strip()} --uds web$INSTANCE", tmp_path)


def test_the_test_on_the_django_page(tmp_path: Path) -> None:
    write_django_site(tmp_path, blocks("django")[0], DJANGO_SHOP)
    check_own_test("django", tmp_path, "web/tests.py", "python manage.py test")


def test_the_test_on_the_fastapi_page(tmp_path: Path) -> None:
    write_modules(tmp_path, main=blocks("fastapi")[0], shop=FASTAPI_SHOP)
    check_own_test("fastapi", tmp_path, "test_main.py")
