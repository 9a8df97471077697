"""REQ-ERROR-PASSWORD: tools such as Sentry report the variables of each frame of a traceback."""

import asyncio
import traceback

import pytest
import ticketing
from waiting import LONG

SECRET = "hunter2-hunter2-hunter2"


def shown(value):
    """Describe a variable. Like Sentry, list a tuple's members instead of using its `repr`."""
    return str(list(map(shown, value))) if isinstance(value, tuple) else repr(value)


def report(error):
    """Describe an error and its causes, with the variables of all frames outside this file."""
    lines = []
    while error is not None:
        lines.append(str(error))
        for frame, _ in traceback.walk_tb(error.__traceback__):
            if frame.f_code.co_filename != __file__:
                lines += map(shown, frame.f_locals.values())
        error = error.__cause__ or error.__context__
    return "\n".join(lines)


def connect_with_asyncio(**options):
    async def main():
        async with asyncio.timeout(LONG):
            await ticketing.connect(**options)

    asyncio.run(main())


@pytest.fixture(params=[connect_with_asyncio, ticketing.sync.connect], ids=["asyncio", "sync"])
def check_failure(request, tmp_path):
    def check(message, **options):
        with pytest.raises(ticketing.TicketingError, match=message) as caught:
            request.param(**{"url": f"ticketing+unix://{tmp_path}/none", **options})
        assert SECRET not in report(caught.value)

    return check


@pytest.fixture(params=["text", "bytes", "variable", "file"])
def supply(request, monkeypatch, tmp_path):
    """A function that supplies a secret in one way, and returns the options for `connect`."""

    def options_for(secret):
        if request.param == "variable":
            monkeypatch.setenv("TICKETING_SECRET", secret)
        elif request.param == "file":
            (tmp_path / "secret").write_text(secret)
            monkeypatch.setenv("TICKETING_SECRET_FILE", str(tmp_path / "secret"))
        else:
            return {"secret": secret if request.param == "text" else secret.encode()}
        return {}

    return options_for


def test_no_server(check_failure, supply):
    check_failure("none", **supply(SECRET))


def test_a_refused_secret(check_failure, supply, server):
    check_failure("auth_failed", url=server.url, **supply(SECRET))


def test_an_invalid_option(check_failure, supply):
    check_failure("lease", lease=-1, **supply(SECRET))


def test_an_invalid_secret(check_failure, supply):
    check_failure("line", **supply(f"{SECRET} \n"))


def test_a_secret_of_the_wrong_type(check_failure):
    check_failure("got bytearray", secret=bytearray(SECRET.encode()))


@pytest.mark.parametrize("rest", [f"me:{SECRET}@127.0.0.1", f"127.0.0.1?secret={SECRET}"])
def test_a_secret_in_the_url(check_failure, monkeypatch, rest):
    check_failure("the URL", url=f"ticketing://{rest}")
    monkeypatch.setenv("TICKETING_URL", f"ticketing://{rest}")
    check_failure("the URL", url=None)


def test_a_private_key(check_failure, tmp_path):
    path = tmp_path / "client.pem"
    path.write_text(SECRET)
    tls = ticketing.TlsOptions(cert_file=path, key_file=path, key_password=SECRET)
    check_failure("cert_file", url="ticketings://127.0.0.1", tls=tls)
    with pytest.raises(ticketing.InvalidArgumentError) as caught:
        tls.context()
    assert SECRET not in report(caught.value)


def test_a_thread_that_cannot_start(supply, monkeypatch, server):
    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    client = ticketing.sync.connect(server.url, lazy=True, **supply(SECRET))
    monkeypatch.setattr("threading.Thread.start", refuse)
    with pytest.raises(RuntimeError) as caught:
        client.ping()
    assert SECRET not in report(caught.value)


def test_the_programs_own_error_keeps_its_variables():
    def fail(order):
        raise KeyError

    try:
        fail(42)
    except KeyError as error:
        with pytest.raises(ticketing.InvalidArgumentError):
            ticketing.connect(lease=-1)
        frame = error.__traceback__.tb_next.tb_frame
    assert frame.f_locals == {"order": 42}
