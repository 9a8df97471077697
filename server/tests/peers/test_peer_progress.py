"""Tests how a follower reports that a long message is still arriving."""

from __future__ import annotations

from ticketing_server.peers import frames
from ticketing_server.peers.messages import CardExtras, readable_reply
from ticketing_server.raft.messages import Append, Entry, HeartbeatReply

from tests.peers.test_peer_transport import nodes, run, until


def test_only_a_part_of_an_append_counts_as_receiving() -> None:
    async def test() -> None:
        async with nodes() as (one, two):
            await until(lambda: bool(one.up() and two.up()))
            append = Append(10, 11, 1, 0, 0, (Entry(1, 1, 0, 0, bytes(500)),), 0, 1)
            one.peers.send(append)
            await until(lambda: len(two.messages) == 1)
            assert not two.parts
            bulk, data = one.peers._pairs[1].bulk, frames.encode(append)
            bulk.write(data[:100])
            await until(lambda: two.parts == 1)

    run(test)


def test_each_release_gets_a_reply_that_it_can_read() -> None:
    reply = HeartbeatReply(1, 2, 3, 4, 5, False, True)
    sizes = [
        len(frames.encode(readable_reply(reply, extras)))
        for extras in (None, CardExtras(), CardExtras(is_alone=False))
    ]
    assert sizes == [25, 25, 35]
