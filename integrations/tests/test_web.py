"""Runs the Django and FastAPI recipes. The job ends with its transaction's commit."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from pair import PATIENCE_S, check_pair
from python_apps import PATH, snippet, write_modules

DJANGO_SITE = """
    from django.conf import settings
    from django.core.wsgi import get_wsgi_application
    from django.urls import path

    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db", "ATOMIC_REQUESTS": True}
    settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], DATABASES={"default": database})
    application = get_wsgi_application()

    from views import pay

    urlpatterns = [path("orders/<int:order>", pay)]
"""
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
    from reports import record

    charged = contextvars.ContextVar("charged")

    @contextlib.asynccontextmanager
    async def transaction():
        try:
            yield
            await asyncio.sleep(0.1)
        finally:
            record("end", charged.get())

    async def charge(order, token):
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
                connection.sendall(b"POST /orders/42 HTTP/1.0\r\nHost: shop\r\n\r\n")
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


def test_django(tmp_path: Path) -> None:
    write_modules(tmp_path, views=snippet("django"), wsgi=DJANGO_SITE, shop=DJANGO_SHOP)
    check_site("gunicorn --preload --workers 2 --bind unix:web$INSTANCE wsgi", tmp_path)


def test_fastapi(tmp_path: Path) -> None:
    write_modules(tmp_path, main=snippet("fastapi"), shop=FASTAPI_SHOP)
    check_site("uvicorn --uds web$INSTANCE main:app", tmp_path)
