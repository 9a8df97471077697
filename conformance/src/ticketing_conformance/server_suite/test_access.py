"""Tests that a restricted secret reaches only the keys that begin with its prefix."""

import signal

import pytest

from ticketing_conformance.server_suite.codes import FORBIDDEN, SHARED, TAKEN_OVER
from ticketing_conformance.server_suite.fixture_types import Connect, StartServer
from ticketing_conformance.server_suite.marks import requirement
from ticketing_conformance.server_suite.raw import (
    NEVER_A_TOKEN,
    WAIT_FOREVER,
    RawClient,
    check_error_text,
)
from ticketing_conformance.server_suite.reconnecting import again, cut
from ticketing_conformance.server_suite.servers import StartedServer
from ticketing_conformance.server_suite.team_secrets import (
    ADMIN,
    ODD,
    ODD_PREFIX,
    OTHER,
    ROTATED,
    RULES,
    SECRETS,
    TEAM,
)

MODES = pytest.mark.parametrize("durable", [False, True], ids=["memory", "durable"])


@pytest.fixture
def guarded(shared_server: StartServer, durable: bool) -> StartedServer:
    return shared_server(secret_file=SECRETS, access_file=RULES, durable=durable)


def forbidden(client: RawClient, request_id: int) -> bytes:
    """Check that a request is answered with `forbidden`, and return the error's text."""
    error = client.expect("error", request_id)
    assert error["code"] == FORBIDDEN, error
    check_error_text(error["text"])
    text: bytes = error["text"]
    return text


def expect_no_welcome(client: RawClient) -> None:
    client.send_hello()
    assert client.expect_refusal(FORBIDDEN)["request_id"] == 0


@requirement("REQ-ACCESS-PREFIX", "REQ-ACCESS-TEXT")
@MODES
def test_every_request_for_another_key_is_forbidden(
    connect: Connect, guarded: StartedServer, key: bytes
) -> None:
    """Every request for a key outside the secret's prefix gets `forbidden` and has no effect."""
    admin, inside = connect(guarded, secret=ADMIN, version=5), b"team/" + key
    # The first two sort before the keys of the team, and the others after them.
    outside = [b"other/" + key, b"Team/" + key, b"team0" + key, b"x/team/" + key]
    tokens = [admin.hold(name) for name in outside]
    for version in (4, 5):
        client = connect(guarded, secret=TEAM, version=version)
        free = [(b"team", NEVER_A_TOKEN), (key, NEVER_A_TOKEN)]
        for name, token in [*zip(outside, tokens, strict=True), *free]:
            ids = [
                client.acquire(name),
                client.acquire(name, wait_ms=WAIT_FOREVER),
                client.acquire(inside, name),
                client.acquire(inside, inside + b"2", name, wait_ms=WAIT_FOREVER),
                client.release(name, token),
                client.extend(name, token, 600_000),
                client.cancel(name, 1),
            ]
            if version == 5:
                ids += [client.acquire(name, limit=SHARED), client.send_inspect(name)]
            texts = {forbidden(client, request_id) for request_id in ids}
            assert all(b"team/" in text and key not in text for text in texts), texts
        client.expect("not_held", client.release(inside, tokens[0]))
        assert not client.unclaimed()
        assert client.is_free(inside, inside + b"2")
    for name, token in zip(outside, tokens, strict=True):
        seen = admin.inspect(name)
        assert ([one.token for one in seen.oldest], seen.waiters) == ([token], 0)
        assert seen.oldest[0].remaining_ms <= 60_000
    assert admin.is_free(key, b"team")
    admin.expect_quiet()


@requirement("REQ-ACCESS-PREFIX")
@MODES
def test_every_request_inside_the_prefix_is_served(
    connect5: Connect, guarded: StartedServer, key: bytes
) -> None:
    client, mate = connect5(guarded, secret=TEAM), connect5(guarded, secret=ROTATED)
    name = b"team/" + key
    assert client.is_free(b"team/", name)
    token = client.hold(name, limit=2)
    client.expect("extended", client.extend(name, token, 1))
    client.expect("cancelled", client.cancel(name, client.acquire(name, wait_ms=WAIT_FOREVER)))
    assert mate.inspect(name)[:2] == (1, 0)
    mate.expect("released", mate.release(name, token))
    client.take("dropped", token=token)


@requirement("REQ-ACCESS-SET", "REQ-ACCESS-TEXT")
@MODES
def test_a_set_is_out_of_reach_if_one_of_its_keys_is(
    connect5: Connect, guarded: StartedServer, key: bytes
) -> None:
    """A restricted secret can't release, extend or cancel a set with a key outside its prefix."""
    for foreign in (b"hidden/" + key, b"unseen/" + key):
        admin, inside = connect5(guarded, secret=ADMIN), b"team/" + foreign[::-1]
        held = admin.acquire(inside, foreign)
        token = admin.expect("granted", held)["token"]
        waiting = admin.acquire(inside, foreign, wait_ms=WAIT_FOREVER)
        admin.settle()
        cut(admin, "shutdown")
        # A cancel request names an owner, so it needs the client id that made the request.
        client = again(connect5, admin, at=guarded, secret=TEAM)
        for request_id in (
            client.release(inside, token),
            client.extend(inside, token, 600_000),
            client.cancel(inside, held),
            client.cancel(inside, waiting),
        ):
            assert foreign[:6] not in forbidden(client, request_id)
        (one,) = client.inspect(inside).oldest
        assert (one.token, one.remaining_ms <= 60_000) == (token, True)
        cut(client, "shutdown")
        admin = again(connect5, client, at=guarded, secret=ADMIN)
        later = admin.acquire(inside, foreign, wait_ms=WAIT_FOREVER)
        admin.acquire(inside, foreign, wait_ms=WAIT_FOREVER, request_id=waiting)
        admin.expect("released", admin.release(foreign, token))
        admin.expect("granted", waiting)
        admin.expect("cancelled", admin.cancel(inside, later))


@requirement("REQ-ACCESS-TEXT", "REQ-CLOSING-TEXT")
@MODES
def test_a_long_prefix_is_escaped_and_cut(
    connect5: Connect, guarded: StartedServer, key: bytes
) -> None:
    """The `forbidden` error for a long non-ASCII prefix shows the prefix percent-encoded."""
    client = connect5(guarded, secret=ODD)
    assert b"%C3%A9" * 4 in forbidden(client, client.acquire(key))
    assert client.is_free(ODD_PREFIX.encode() + key[-8:])


@requirement("REQ-ACCESS-TAKEOVER")
@MODES
def test_only_the_same_prefix_takes_over_a_client_id(
    connect5: Connect, guarded: StartedServer, key: bytes
) -> None:
    """A connection can take over a client id only if its secret has the same prefix."""
    name = b"team/" + key
    for secret, stranger in ((ADMIN, TEAM), (TEAM, OTHER)):
        client = connect5(guarded, secret=secret)
        token = client.hold(name)
        waiting = client.acquire(name, wait_ms=WAIT_FOREVER)
        assert client.inspect(name).waiters == 1
        expect_no_welcome(again(connect5, client, at=guarded, secret=stranger, hello=False))
        client.expect("released", client.release(name, token))
        client.expect("granted", waiting)
        client.expect("cancelled", client.cancel(name, waiting))
    assert again(connect5, client, at=guarded, secret=ROTATED).is_free(name)
    client.expect_refusal(TAKEN_OVER)


@requirement("REQ-ACCESS-RELOAD", "REQ-ACCESS-NORULE")
@MODES
def test_a_reload_sends_away_the_connections_whose_rule_changed(
    connect5: Connect, own_server: StartServer, durable: bool
) -> None:
    """A reload closes connections whose access rule changed, after sending a `leader` frame."""
    server = own_server(secret_file=SECRETS, access_file=RULES, durable=durable)
    narrowed, moved, unlisted, same = (
        connect5(server, secret=secret) for secret in (ADMIN, TEAM, OTHER, ROTATED)
    )
    token = moved.hold(b"team/a")
    (server.folder / "access").write_text("admin admin/\nteam new/\nrotated team/\nodd odd/\n")
    server.signal(signal.SIGHUP)
    for client in (narrowed, moved, unlisted):
        assert [frame.name for frame in client.drain_until_end()] == ["leader"]
    expect_no_welcome(connect5(server, secret=OTHER, hello=False))
    narrowed = again(connect5, narrowed, at=server, secret=ADMIN)
    assert b"admin/" in forbidden(narrowed, narrowed.acquire(b"team/b"))
    moved = again(connect5, moved, at=server, secret=TEAM)
    assert b"new/" in forbidden(moved, moved.release(b"team/a", token))
    assert moved.is_free(b"new/a")
    same.expect("released", same.release(b"team/a", token))
