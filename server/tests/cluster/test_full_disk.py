"""Tests what a durable server does with its clients while its log can't grow."""

import pytest
from ticketing_server.cluster.replica import Replica
from ticketing_server.protocol import constants_gen as c
from ticketing_sim.program import Program

from tests.cluster.node_network import granted
from tests.cluster.scripted_host import ScriptedHost, durable_host
from tests.cluster.workloads import acquire_frame
from tests.programs.marks import only_python


@pytest.fixture
def host(node_kind: Program) -> ScriptedHost:
    return durable_host(node_kind)


def set_full(host: ScriptedHost, *, is_full: bool) -> None:
    host.node.disk_full(is_full, host.now)
    host.settle()


def test_a_client_that_connected_to_a_full_server_is_served_later(host: ScriptedHost) -> None:
    set_full(host, is_full=True)
    client = host.connect(client=1)
    host.feed(client, acquire_frame(b"key"))
    assert [fields["code"] for _, fields in client.take()] == [c.ERROR_NOT_SERVING]
    set_full(host, is_full=False)
    host.feed(client, acquire_frame(b"key", request_id=2))
    host.settle()
    granted(client.take())


def test_a_connection_that_was_still_queued_is_logged_later(host: ScriptedHost) -> None:
    """A replay skips the requests of an unknown connection, so a restart would lose its grants."""
    # Two unsynced entries are the limit, so the third connection stays in the queue.
    *_, client = (host.connect(client=number) for number in (1, 2, 3))
    set_full(host, is_full=True)
    set_full(host, is_full=False)
    host.feed(client, acquire_frame(b"key"))
    host.settle()
    token = granted(client.take())
    host.restart()
    assert Replica.load(host.node.replica.dump()).table.tokens([b"key"]) == {b"key": token}


def test_a_forced_release_is_refused_while_it_cannot_be_logged(host: ScriptedHost) -> None:
    """The operator would otherwise be told that a key is free while it is still held."""
    client = host.connect(client=1)
    host.feed(client, acquire_frame(b"key"))
    host.settle()
    token = granted(client.take())
    set_full(host, is_full=True)
    assert not host.node.force_release(b"key", token)
    set_full(host, is_full=False)
    assert host.node.force_release(b"key", token)


def test_a_lost_directory_refuses_unsynced_requests(host: ScriptedHost) -> None:
    """Those requests will never be synced, so their clients would wait for ever."""
    client = host.connect(client=1)
    host.settle()
    host.feed(client, acquire_frame(b"key"))
    host.node.log_gone(host.now)
    host.turn()
    assert [fields["code"] for _, fields in client.take()] == [c.ERROR_NOT_SERVING]


@only_python("The Rust node keeps a closed connection until its requests are answered.")
def test_a_lost_directory_skips_closed_connections(host: ScriptedHost) -> None:
    client, gone = host.connect(client=1), host.connect(client=2)
    host.settle()
    host.feed(gone, acquire_frame(b"one"))
    host.feed(client, acquire_frame(b"other"))
    host.node.serving.close(gone.number)
    host.node.log_gone(host.now)
    host.turn()
    assert [fields["code"] for _, fields in client.take()] == [c.ERROR_NOT_SERVING]
    assert gone.take() == []
