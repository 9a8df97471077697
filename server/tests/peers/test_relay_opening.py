"""Tests the beginning of a relay, on the follower and on the leader."""

import pytest
from ticketing_server.peers import frames
from ticketing_server.peers.handshake import RELAY, Handshake, Hello
from ticketing_server.peers.relays import RelayOpening, relayed_client
from ticketing_server.protocol import constants_gen as c

FOLLOWER = Hello(
    channel=RELAY,
    pair=0,
    nonce=bytes(32),
    node_id=7,
    run=1,
    slot=2,
    slots=3,
    is_empty=False,
    cluster_id=b"",
    client_address=b"[::1]:9",
    table_versions=(1, 1),
    protection=2,
)
LEADER = FOLLOWER._replace(node_id=8, slot=0)
GREETING = c.GREETING_MAGIC.ljust(c.GREETING_BYTES)


def opened(after_proof: bytes, part_bytes: int) -> RelayOpening:
    opening = RelayOpening(Handshake(lambda *_: FOLLOWER, [b"secret"], dialed=(RELAY, 0, 0)))
    leader, said = Handshake(lambda *_: LEADER, [b"secret"], dialed=None), opening.handshake.begin()
    while said:
        answer = b"".join(map(leader.receive, frames.FrameReader().feed(said)))
        answer += after_proof * leader.is_done
        parts = [answer[at : at + part_bytes] for at in range(0, len(answer), part_bytes)]
        said = b"".join(map(opening.receive, parts))
    return opening


@pytest.mark.parametrize("part_bytes", [1, 1000])
def test_the_greeting_may_arrive_with_the_last_proof(part_bytes: int) -> None:
    opening = opened(GREETING, part_bytes)
    assert (opening.is_greeted, opening.unread) == (True, GREETING)
    assert not opened(GREETING[:-1], part_bytes).is_greeted
    with pytest.raises(frames.BadFrame, match="no greeting"):
        opened(frames.frame(frames.REFUSED, GREETING), part_bytes)


def test_the_leader_needs_a_connected_process_the_same_protection_and_an_address() -> None:
    assert relayed_client(FOLLOWER, FOLLOWER, protection=2) == "[::1]:9"
    assert relayed_client(FOLLOWER, connected=None, protection=2) is None
    assert relayed_client(FOLLOWER._replace(protection=0), FOLLOWER, protection=0) is None
    changes = [{"run": 2}, {"node_id": 9}, *({"protection": it} for it in (None, 1, 3))]
    changes += [{"client_address": it} for it in (b"", b"a b:1", b"a:1\n", b"\xff:1")]
    for change in changes:
        assert relayed_client(FOLLOWER._replace(**change), FOLLOWER, protection=2) is None, change
