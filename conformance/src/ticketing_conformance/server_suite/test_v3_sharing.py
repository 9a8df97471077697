"""Tests how version 3 clients meet shared keys and restricted secrets."""

from ticketing_conformance.server_suite.codes import SHARED
from ticketing_conformance.server_suite.fixture_types import Connect, ConnectV3, StartServer
from ticketing_conformance.server_suite.marks import requirement
from ticketing_conformance.server_suite.raw import WAIT_FOREVER
from ticketing_conformance.server_suite.raw_v3 import REJECTED
from ticketing_conformance.server_suite.team_secrets import ADMIN, RULES, SECRETS, TEAM


@requirement("REQ-SHARE-WRITER")
def test_a_version_3_client_is_a_writer(
    connect5: Connect, connect_v3: ConnectV3, key: bytes
) -> None:
    """A version 3 acquire is exclusive: it waits for readers and blocks later ones."""
    reader, writer = connect5(), connect_v3()
    tokens = [reader.hold(key, limit=SHARED) for _ in range(2)]
    writing = writer.acquire(key, wait_s=60)
    writer.expect_quiet()
    reading = reader.acquire(key, limit=SHARED, wait_ms=WAIT_FOREVER)
    for token in tokens:
        writer.expect_quiet()
        reader.expect("released", reader.release(key, token))
    token = writer.expect("granted", writing)["token"]
    assert [(one.token, one.limit) for one in reader.inspect(key).oldest] == [(token, 1)]
    writer.expect("released", writer.release(key, token))
    reader.expect("granted", reading)


@requirement("REQ-INSPECT-LABEL")
def test_a_connected_version_3_holder_has_a_label(
    connect5: Connect, connect_v3: ConnectV3, key: bytes
) -> None:
    """An empty label would mean that the holder is not connected."""
    holder = connect_v3()
    holder.expect("granted", holder.acquire(key, wait_s=60))
    (listed,) = connect5().inspect(key).oldest
    assert listed.label


@requirement("REQ-ACCESS-ELSEWHERE")
def test_the_version_3_listener_refuses_a_restricted_secret(
    connect_v3: ConnectV3, shared_server: StartServer
) -> None:
    server = shared_server(secret_file=SECRETS, access_file=RULES, durable=False)
    connect_v3(server, secret=ADMIN).settle()
    client = connect_v3(server, secret=TEAM, answer=False)
    client.send_answer()
    assert client.receive_exactly(1) == REJECTED
    client.expect_bare_close()
