"""Tests bootstrap, elections, replication and redirects with three in-process nodes."""

from ticketing_server.protocol import constants_gen as c
from ticketing_sim.program import Program
from ticketing_sim.python_node import PYTHON

from tests.cluster.node_network import FOREVER, MS, SECOND, Host, Network, founded, granted
from tests.dispatcher.dispatcher_driver import Peered


def test_a_new_cluster_elects_a_leader_that_grants_while_followers_redirect(
    node_kind: Program,
) -> None:
    network = founded(node_kind)
    leader = network.leader()
    peered, welcome = leader.welcome(client=7)
    assert welcome["role"] == c.ROLE_LEADER
    assert welcome["leader"] == network.addresses[leader.slot]
    assert peered.greeting[8:10] == bytes((c.MODE_CLUSTER, leader.slot))
    leader.request(peered, "acquire", request_id=1, wait_ms=0, lease_ms=60_000, key=b"k")
    assert peered.take() == []
    network.settle()
    granted(peered.take())
    network.run(200 * MS)
    network.assert_replicas_agree()
    for host in network.hosts:
        assert host.events.count("in_cluster") == 1
        if host is not leader:
            follower, said = host.welcome(client=8)
            assert said["role"] == c.ROLE_FOLLOWER
            assert said["leader"] == network.addresses[leader.slot]
            assert said["fingerprint"] == welcome["fingerprint"]
            host.request(follower, "acquire", request_id=1, wait_ms=0, lease_ms=1, key=b"x")
            ((name, fields),) = follower.take()
            assert (name, fields["code"]) == ("error", c.ERROR_NOT_SERVING)


def acquire(host: Host, peered: Peered, request_id: int, key: bytes = b"k", **fields: int) -> None:
    asked = {"wait_ms": 0, "lease_ms": 60_000} | fields
    host.request(peered, "acquire", request_id=request_id, key=key, **asked)


def test_a_node_refuses_requests_until_its_cluster_is_founded(node_kind: Program) -> None:
    """REQ-LEAD-FOLLOWER, REQ-LEAD-NOTIFY: the node names the leader as soon as there is one."""
    network = Network(node_kind, size=3)
    host = network.hosts[1]
    peered, welcome = host.welcome(client=1)
    assert (welcome["role"], welcome["leader"]) == (c.ROLE_UNKNOWN, b"")
    assert welcome["fingerprint"] == bytes(32)
    acquire(host, peered, request_id=1)
    ((name, fields),) = peered.take()
    assert (name, fields["request_id"], fields["code"]) == ("error", 1, c.ERROR_NOT_SERVING)
    host.request(peered, "ping", echo=5)
    assert peered.take() == [("ping", {"echo": 5})]
    network.connect()
    network.run(2 * SECOND)
    network.connect()
    network.settle()
    leader = network.leader()
    assert peered.take() == [("leader", {"leader": network.addresses[leader.slot]})]
    acquire(host, peered, request_id=2)
    assert [fields["code"] for _, fields in peered.take()] == [c.ERROR_NOT_SERVING]
    assert peered.close == "no"


def test_a_connection_to_a_follower_stays_refused_after_that_node_is_elected(
    node_kind: Program,
) -> None:
    """REQ-LEAD-FOLLOWER: otherwise, a later request could overtake one that was refused."""
    network = founded(node_kind)
    old = network.leader()
    target = old.followers()[0]
    peered, welcome = target.welcome(client=1)
    assert welcome["role"] == c.ROLE_FOLLOWER
    assert old.node.transfer(target.slot, network.now)
    old.turn()
    network.run(SECOND)
    assert network.leader() is target
    assert peered.take() == [("leader", {"leader": network.addresses[target.slot]})]
    acquire(target, peered, request_id=1)
    network.settle()
    assert [fields["code"] for _, fields in peered.take()] == [c.ERROR_NOT_SERVING]
    again, welcome = target.welcome(client=1, connection=2)
    assert welcome["role"] == c.ROLE_LEADER
    acquire(target, again, request_id=1)
    network.settle()
    granted(again.take())


def test_a_transfer_sends_clients_to_the_new_leader(node_kind: Program) -> None:
    """REQ-LEAD-CHANGE: the old leader sends a `leader` frame, and answers nothing after it."""
    network = founded(node_kind)
    old = network.leader()
    peered, _ = old.welcome(client=1)
    other, _ = old.welcome(client=2)
    assert old.node.transfer(None, network.now)
    old.turn()
    assert not old.node.serving.reads_clients
    network.settle()
    acquire(old, peered, request_id=1)
    network.run(500 * MS)
    new = network.leader()
    assert new is not old
    assert old.node.serving.reads_clients
    for client in (peered, other):
        # The old leader stepped down before it knew who the new leader was.
        assert client.take() == [("leader", {"leader": b""})]
        assert client.close == "linger"
    acquire(old, peered, request_id=2)
    assert peered.take() == []
    assert "leader_changed" in old.events


def test_an_isolated_leader_answers_nothing_and_steps_down(node_kind: Program) -> None:
    """REQ-LEAD-MAJORITY: otherwise, it could grant a key that the new leader grants too."""
    network = founded(node_kind)
    old = network.leader()
    peered, _ = old.welcome(client=1)
    network.isolate(old, is_noticed=False)
    acquire(old, peered, request_id=1)
    network.run(400 * MS)
    assert peered.take() == []
    late, welcome = old.welcome(client=2)
    assert (welcome["role"], welcome["leader"]) == (c.ROLE_UNKNOWN, b"")
    network.run(SECOND)
    assert peered.take() == [("leader", {"leader": b""})]
    assert peered.close == "linger"
    new = network.leader()
    again, _ = new.welcome(client=1, connection=2)
    acquire(new, again, request_id=1)
    network.settle()
    token = granted(again.take())
    late.take()
    network.heal()
    network.run(SECOND)
    assert late.take() == [("leader", {"leader": network.addresses[new.slot]})]
    network.assert_replicas_agree()
    table = new.node.table
    assert (table.counts().tickets, table.tokens([b"k"])) == (1, {b"k": token})


def test_a_follower_does_not_send_clients_to_a_disconnected_leader(node_kind: Program) -> None:
    """REQ-LEAD-NOTIFY: the client learns of the next leader, instead of dialling a dead one."""
    network = founded(node_kind)
    old = network.leader()
    follower = old.followers()[0]
    network.crash(old)
    peered, welcome = follower.welcome(client=1)
    assert (welcome["role"], welcome["leader"]) == (c.ROLE_UNKNOWN, b"")
    network.run(2 * SECOND)
    assert peered.take() == [("leader", {"leader": network.addresses[network.leader().slot]})]


def test_a_failover_keeps_the_queue(node_kind: Program) -> None:
    """REQ-LEAD-QUEUE, REQ-HELDBACK-PLACE: the first waiter to reconnect can't jump the queue."""
    network = founded(node_kind)
    old = network.leader()
    clients = [old.welcome(client=client)[0] for client in (1, 2, 3)]
    for peered in clients:
        acquire(old, peered, request_id=1, wait_ms=FOREVER)
        network.settle()
    token = granted(clients[0].take())
    network.crash(old)
    network.run(2 * SECOND)
    new = network.leader()
    third, _ = new.welcome(client=3, connection=2)
    acquire(new, third, request_id=1, wait_ms=FOREVER)
    first, _ = new.welcome(client=1, connection=2)
    new.request(first, "release", request_id=2, token=token, key=b"k")
    network.settle()
    assert [name for name, _ in first.take()] == ["released"]
    # The second waiter keeps its place ahead of the third, but isn't granted the key until its
    # client resends the request.
    assert third.take() == []
    assert new.node.table.counts().held_back == 1
    second, _ = new.welcome(client=2, connection=2)
    acquire(new, second, request_id=1, wait_ms=FOREVER)
    network.settle()
    assert granted(second.take()) > token
    network.run(200 * MS)
    assert third.take() == []


def test_a_waiter_that_does_not_reconnect_is_skipped_after_the_failover_grace(
    node_kind: Program,
) -> None:
    """REQ-HELDBACK-GRACE: otherwise, a dead client would block everyone behind it."""
    network = founded(node_kind)
    old = network.leader()
    clients = [old.welcome(client=client)[0] for client in (1, 2)]
    for peered in clients:
        acquire(old, peered, request_id=1, wait_ms=FOREVER, lease_ms=1000)
        network.settle()
    network.crash(old)
    network.run(2 * SECOND)
    new = network.leader()
    third, _ = new.welcome(client=3)
    acquire(new, third, request_id=1, wait_ms=FOREVER)
    network.run(2 * SECOND)
    assert third.take() == []
    network.run(3 * SECOND)
    granted(third.take())


def test_a_takeover_detaches_the_old_connections_waiter(node_kind: Program) -> None:
    """REQ-TAKEOVER-DETACH: the waiter gets no grant until the new connection repeats it."""
    network = founded(node_kind)
    leader = network.leader()
    holder, _ = leader.welcome(client=9)
    acquire(leader, holder, request_id=1)
    old, _ = leader.welcome(client=1)
    acquire(leader, old, request_id=1, wait_ms=FOREVER)
    network.settle()
    token = granted(holder.take())
    new, _ = leader.welcome(client=1, connection=2)
    network.settle()
    assert [(name, fields["code"]) for name, fields in old.take()] == [
        ("error", c.ERROR_TAKEN_OVER)
    ]
    assert old.close == "linger"
    leader.request(holder, "release", request_id=2, token=token, key=b"k")
    network.settle()
    assert new.take() == []
    acquire(leader, new, request_id=1, wait_ms=FOREVER)
    network.settle()
    granted(new.take())


def test_every_node_reports_the_same_leader_members_and_cluster_id(node_kind: Program) -> None:
    network = founded(node_kind)
    for host in network.hosts:
        status = host.node.cluster_status()
        leader = network.leader()
        assert status.leader_slot == leader.slot
        assert status.role == ("leader" if host is leader else "follower")
        assert [member.kind for member in status.members] == ["voter"] * 3
        assert [member.address for member in status.members] == list(network.addresses)
        assert status.applied == status.commit == status.last_index
        assert status.cluster_id == network.hosts[0].node.cluster_id != b""


def test_an_idle_cluster_writes_nothing(node_kind: Program) -> None:
    network = founded(node_kind)
    network.run(30 * SECOND)
    saves = [host.disk.saves for host in network.hosts]
    network.run(60 * SECOND)
    assert [host.disk.saves for host in network.hosts] == saves


def test_the_leader_logs_the_time_every_second_while_a_lease_runs(node_kind: Program) -> None:
    """Time comes from the log, so a failover would otherwise prolong the lease by the idle time."""
    network = founded(node_kind)
    leader = network.leader()
    peered, _ = leader.welcome(client=1)
    acquire(leader, peered, request_id=1, lease_ms=60_000)
    network.settle()
    granted(peered.take())
    index = leader.node.replica.index
    network.run(10 * SECOND)
    assert 9 <= leader.node.replica.index - index <= 12
    stamps = {host.node.replica.stamp for host in network.hosts}
    assert len(stamps) <= 2


def test_a_forced_release_goes_through_the_log(node_kind: Program) -> None:
    """REQ-DROP-OPERATOR: a release on only one node would be undone by a failover."""
    network = founded(node_kind)
    leader = network.leader()
    peered, _ = leader.welcome(client=1)
    acquire(leader, peered, request_id=1)
    network.settle()
    token = granted(peered.take())
    follower = leader.followers()[0]
    network.run(200 * MS)
    assert follower.node.table.tokens([b"k"])
    assert not follower.node.serving.force_release(b"k", token)
    # The Rust node leaves it to its caller to check the token, so it logs a release without effect.
    assert leader.node.serving.force_release(b"k", token + 1) == (node_kind is not PYTHON)
    leader.turn()
    network.settle()
    assert peered.take() == []
    assert leader.node.serving.force_release(b"k", token)
    leader.turn()
    network.settle()
    assert peered.take() == [("dropped", {"token": token, "reason": c.DROP_OPERATOR})]
    network.run(200 * MS)
    assert all(host.node.table.counts().tickets == 0 for host in network.hosts)
    assert "force_released" in leader.events
    assert "force_released" not in follower.events


def test_a_draining_follower_does_not_become_leader(node_kind: Program) -> None:
    """It is about to exit, so its election would cause a second failover."""
    network = founded(node_kind)
    old = network.leader()
    leaving, other = old.followers()
    leaving.node.serving.drain(network.now)
    leaving.turn()
    late = leaving.open()
    assert [fields["code"] for _, fields in late.take()] == [c.ERROR_NOT_SERVING]
    network.crash(old)
    network.run(5 * SECOND)
    assert network.leader() is other


def test_a_follower_logs_each_loss_return_and_change_of_its_leader_once(node_kind: Program) -> None:
    network = founded(node_kind)
    leader = network.leader()
    follower = leader.followers()[0]
    term = leader.node.raft.term
    follower.events.clear()
    network.isolate(follower)
    network.run(100 * MS)
    network.heal()
    network.run(100 * MS)
    assert follower.events == ["leader_lost", "leader_heard"]
    network.crash(leader)
    network.run(2 * SECOND)
    assert follower.events[2:] == ["leader_lost", "leader_changed"]
    assert network.leader().node.raft.term > term
