"""Tests the blocking client in programs that use gevent or eventlet."""

import os
import socket
import subprocess
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from importlib.util import find_spec
from pathlib import Path

import pytest
from programs import run_program
from ticketing_server.testing import ServerThread, make_certificates
from waiting import LONG, UNIT

GEVENT = "from gevent import monkey, sleep, spawn, Timeout\njoin = lambda job: job.get()\n"
EVENTLET = (
    "from eventlet import monkey_patch, sleep, spawn, Timeout\njoin = lambda job: job.wait()\n"
)
HOSTS = {
    "gevent": f"{GEVENT}monkey.patch_all()",
    "gevent-patched-late": f"import ticketing.sync\n{GEVENT}monkey.patch_all()",
    "gevent-unpatched": GEVENT,
    "eventlet": f"{EVENTLET}monkey_patch()",
    "eventlet-patched-late": f"import ticketing.sync\n{EVENTLET}monkey_patch()",
}


def needs(*modules: str) -> None:
    for module in modules:
        if find_spec(module) is None:
            pytest.skip(f"{module} is not installed")


def run_in(host: str, program: str, url: str) -> str:
    needs(host.partition("-")[0])
    return run_program(program, url, prelude=f"{HOSTS[host]}\nimport ticketing.sync").stdout


@pytest.mark.parametrize(
    "host",
    [pytest.param(host, marks=pytest.mark.slow) if "-" in host else host for host in HOSTS],
)
def test_a_waiting_greenlet_does_not_block_the_others(server: ServerThread, host: str) -> None:
    """Two clients take turns, a timeout leaves the queue, and the hook gets its events."""
    program = """
        events, order = [], []
        lazy = ticketing.sync.connect(lazy=True, on_event=lambda event: events.append(event.kind))
        with ticketing.sync.connect() as first, lazy as second:
            def work(number):
                with second.acquire("k", wait_timeout=LONG):
                    order.append(number)
                    sleep(0.001)
                    order.append(number)
            with first.acquire("k"):
                jobs = [spawn(work, number) for number in range(20)]
                sleep(0)
                try:
                    with Timeout(0.05):
                        first.acquire("k")
                except Timeout:
                    print("timed out", order)
            for job in jobs:
                join(job)
        print(order[::2] == order[1::2], len(order), events.count("released"))
    """
    url = f"ticketing://localhost:{server.address[1]}"
    assert run_in(host, program, url) == "timed out []\nTrue 40 20\n"


def test_greenlets_that_make_their_first_calls_together_share_one_start(
    server: ServerThread,
) -> None:
    """Starting a thread lets the other greenlets run, and each start takes two descriptors."""
    program = """
        started, start = [], ticketing.sync.Runner.start
        ticketing.sync.Runner.start = lambda runner: (started.append(runner), start(runner))
        ticketing.sync._START_WAIT_NS *= LONG  # the machine may be busy
        with ticketing.sync.connect(lazy=True) as client:
            for job in [spawn(client.ping) for _ in range(50)]:
                join(job)
        print(len(started))
    """
    assert run_in("gevent", program, server.url) == "1\n"


@pytest.mark.slow
@pytest.mark.parametrize("host", ["gevent", "eventlet"])
def test_a_greenlet_that_never_yields_does_not_delay_renewal(host: str, tmp_path: Path) -> None:
    """REQ-HOST-APART: the connection, here with TLS, is served by a real thread."""
    files = make_certificates(tmp_path)
    program = f"""
        import os, subprocess
        tls = ticketing.TlsOptions(ca_file={str(files.ca)!r})
        with ticketing.sync.connect(tls=tls) as client:
            with client.acquire("k", lease={2 * UNIT}) as ticket:
                os.system("sleep {3 * UNIT}")
                print(ticket.is_lost)
    """
    with ServerThread(tls_cert=str(files.server_cert), tls_key=str(files.server_key)) as server:
        assert run_in(host, program, server.url) == "False\n"


DJANGO_APP = """
import time
import django
import ticketing.sync
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpResponse
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)
client = ticketing.sync.connect()


def pay(request):
    with client.acquire("k") as ticket, connection.cursor() as cursor:
        cursor.execute("select 1")
        time.sleep(0.01)
        return HttpResponse(str(ticket.token))


urlpatterns = [path("", pay)]
application = get_wsgi_application()
"""


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--preload"]], ids=["plain", "preloaded"])
def test_concurrent_django_requests_succeed_under_gunicorn_with_gevent(
    server: ServerThread, tmp_path: Path, options: list[str]
) -> None:
    """Twenty concurrent requests for one key all succeed, and may use the database."""
    needs("gevent", "django", "gunicorn")
    (tmp_path / "shop.py").write_text(DJANGO_APP)
    if options:  # Django's thread-local connections need the patch before the application loads
        (tmp_path / "gunicorn.conf.py").write_text(HOSTS["gevent"])
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/"
        bind = f"--bind=fd://{listener.fileno()}"
        gunicorn = subprocess.Popen(
            [sys.executable, "-m", "gunicorn", "-k", "gevent", bind, *options, "shop"],
            cwd=tmp_path,
            env={**os.environ, "TICKETING_URL": server.url, "HOME": str(tmp_path)},
            pass_fds=[listener.fileno()],
        )
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def get(_: int) -> int:
        with opener.open(url, timeout=LONG) as answer:
            return int(answer.read())

    try:
        with ThreadPoolExecutor(20) as pool:
            assert len(set(pool.map(get, range(20)))) == 20
    finally:
        gunicorn.terminate()
        gunicorn.wait(2 * LONG)
