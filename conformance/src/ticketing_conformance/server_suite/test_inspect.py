"""Tests what an inspect request reports about a key."""

from ticketing_spec.codec import decode_holders, encode

from ticketing_conformance.server_suite.codes import SHARED
from ticketing_conformance.server_suite.fixture_types import Connect, StartServer
from ticketing_conformance.server_suite.marks import requirement
from ticketing_conformance.server_suite.raw import SPEC, WAIT_FOREVER, acquire_bytes
from ticketing_conformance.server_suite.reconnecting import again, cut


@requirement("REQ-INSPECT-OLDEST", "REQ-INSPECT-COUNTS")
def test_each_key_of_an_exclusive_ticket_shows_it(
    connect: Connect, connect5: Connect, keys: list[bytes]
) -> None:
    """Inspecting any key of an exclusive ticket reports its token, limit, label and time left."""
    holder, asker = connect(version=4, label=b"old;raw/1"), connect5()
    tokens = [
        holder.hold(keys[0], lease_ms=600_000),
        *[holder.hold(*keys[1:3], lease_ms=600_000)] * 2,
    ]
    for name, token in zip(keys[:3], tokens, strict=True):
        seen = asker.inspect(name)
        assert (seen.holders, seen.waiters) == (1, 0)
        (one,) = seen.oldest
        assert (one.token, one.limit, one.label) == (token, 1, b"old;raw/1")
        assert 300_000 < one.remaining_ms <= 600_000


@requirement("REQ-INSPECT-OLDEST", "REQ-INSPECT-COUNTS")
def test_only_the_sixteen_oldest_holders_are_listed(connect5: Connect, key: bytes) -> None:
    label = "🎫".encode() * 16
    client = connect5(label=label)
    limits = [SHARED, *range(100, 119)]
    held = [(client.hold(key, limit=limit), limit) for limit in limits]
    # Extending a ticket does not make it younger.
    client.expect("extended", client.extend(key, held[1][0], 600_000))
    for leaving in (held[0], held[7]):
        client.expect("released", client.release(key, leaving[0]))
        held.remove(leaving)
    seen = client.inspect(key)
    assert seen.holders == 18
    assert [(one.token, one.limit) for one in seen.oldest] == held[:16]
    assert {one.label for one in seen.oldest} == {label}


@requirement("REQ-INSPECT-COUNTS")
def test_detached_waiters_are_not_counted(connect5: Connect, keys: list[bytes]) -> None:
    client, leaver = connect5(), connect5()
    client.hold(keys[0])
    client.acquire(*keys[:2], wait_ms=WAIT_FOREVER)
    leaver.acquire(keys[0], limit=SHARED, wait_ms=WAIT_FOREVER)
    leaver.acquire(keys[0], wait_ms=WAIT_FOREVER)
    leaver.settle()
    assert client.inspect(keys[0]).waiters == 3
    cut(leaver, "shutdown")
    assert client.inspect(keys[0]).waiters == 1
    assert client.inspect(keys[1]) == (0, 1, 0, [])


@requirement("REQ-INSPECT-LABEL")
def test_the_label_is_that_of_the_current_connection(connect5: Connect, key: bytes) -> None:
    """A holder's label comes from its current connection, and is empty while it has none."""
    first, asker = connect5(label="müller 1".encode()), connect5(label=b"asker")
    token = first.hold(key, limit=2)

    def label() -> str:
        return asker.inspect(key).oldest[0].label.decode()

    assert label() == "müller 1"
    cut(first, "shutdown")
    assert label() == ""
    again(connect5, first, label="請求 2".encode()).settle()
    assert label() == "請求 2"
    asker.expect("extended", asker.extend(key, token, 1))
    assert label() == "asker"


@requirement("REQ-INSPECT-ORDER")
def test_an_inspect_sees_what_came_before_it_and_changes_nothing(
    connect5: Connect, key: bytes
) -> None:
    """A pipelined inspect reflects all earlier requests on its connection, and has no effect."""
    client = connect5(first_id=10)

    def inspect(request_id: int) -> bytes:
        return encode(SPEC, "client", "inspect", {"request_id": request_id, "key": key})

    cancel = encode(SPEC, "client", "cancel", {"request_id": 5, "acquire_id": 2, "key": key})
    client.send_bytes(
        inspect(1) + acquire_bytes(2, key) + inspect(3) + inspect(4) + cancel + inspect(6)
    )
    token = client.expect("granted", 2)["token"]
    lists = [decode_holders(SPEC, client.expect("holders", i)["oldest"]) for i in (1, 3, 4, 6)]
    assert [[one.token for one in listed] for listed in lists] == [[], [token], [token], []]
    assert client.is_free(key)


@requirement("REQ-INSPECT-PAUSED", "REQ-ACQUIRE-GRACE")
def test_a_server_says_how_long_it_grants_nothing(
    connect5: Connect, own_server: StartServer, key: bytes
) -> None:
    """During the restart grace period, `paused_ms` reports how much of the period remains."""
    client = connect5(own_server("--restart-grace", "10m"))
    client.expect("timed_out", client.acquire(key, limit=SHARED))
    client.acquire(key, limit=2, wait_ms=WAIT_FOREVER)
    seen = client.inspect(key)
    assert (seen.holders, seen.waiters) == (0, 1)
    assert 300_000 < seen.paused_ms <= 600_000
