"""Tests that SIGHUP reloads the secret file without a restart."""

import signal
from collections.abc import Callable
from itertools import count

from ticketing_conformance.polling import eventually
from ticketing_conformance.server_suite.fixture_types import Connect, StartServer
from ticketing_conformance.server_suite.marks import requirement
from ticketing_conformance.server_suite.servers import StartedServer

OLD, NEW = b"the-old-secret-of-all", b"the-new-secret-of-all"


def accepts(connect: Connect, server: StartedServer, secret: bytes) -> bool:
    client = connect(server, secret=secret, hello=False)
    client.send_hello()
    name = client.take().name
    client.close()
    return name == "welcome"


def reload(server: StartedServer, text: str, has_reloaded: Callable[[], bool]) -> None:
    """Write the secret file, send SIGHUP, and wait until `has_reloaded` returns true.

    A server may also load a file by itself once it stops changing, which would hide an ignored
    signal. So one more secret in the file keeps changing, and so do the line numbers in an error.
    """
    numbers = count()

    def write() -> None:
        number = next(numbers)
        draft = server.folder / "draft"
        draft.write_text("\n" * number + f"changing the-changing-secret-{number}\n{text}")
        draft.replace(server.folder / "secrets")

    def write_and_check() -> bool:
        write()
        return has_reloaded()

    write()
    server.signal(signal.SIGHUP)
    eventually(write_and_check, server.log, every_s=0.1)


@requirement("REQ-HELLO-SECRETS")
def test_secrets_rotate_without_a_restart(
    connect: Connect, own_server: StartServer, key: bytes
) -> None:
    server = own_server(secret_file=f"old {OLD.decode()}\n")
    client = connect(server, secret=OLD)
    token = client.hold(key)
    assert not accepts(connect, server, NEW)
    reload(
        server, f"new {NEW.decode()}\nold {OLD.decode()}\n", lambda: accepts(connect, server, NEW)
    )
    assert accepts(connect, server, OLD)
    reload(server, f"new {NEW.decode()}\n", lambda: not accepts(connect, server, OLD))
    assert accepts(connect, server, NEW)
    # A connection has to authenticate again if its secret was removed, but its ticket stays.
    again = connect(server, secret=NEW)
    again.expect("released", again.release(key, token))


def test_a_file_that_is_wrong_changes_nothing(connect: Connect, own_server: StartServer) -> None:
    """If the reloaded secret file is invalid, the old secret still works."""
    server = own_server(secret_file=f"old {OLD.decode()}\n")

    def is_failing() -> bool:
        return server.running.metric("ticketing_reload_failing", 'file="secret-file"') == 1

    assert not is_failing()
    reload(server, "old no\0body\n", is_failing)
    assert accepts(connect, server, OLD)
