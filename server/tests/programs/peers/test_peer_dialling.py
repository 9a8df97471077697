"""Tests how a node of either program reaches its peers through DNS and TLS."""

import re
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually
from ticketing_server.settings.cluster import CLUSTER_SECRET_ENV
from ticketing_server.testing import make_certificates

from tests.programs.hand_made_peer import NodeWithPeer
from tests.programs.marks import sampled_in_python
from tests.programs.peers.dialling import NAME, tls_flags
from tests.programs.servers import CLUSTER_SECRET, PYTHON, Server
from tests.programs.system_faults import HANG, SystemFaults

pytestmark = pytest.mark.slow_in_python

FAILED = f"the DNS look-up of {NAME} failed: Temporary failure in name resolution"


@pytest.fixture
def named(program: list[str], stack: ExitStack, tmp_path: Path) -> NodeWithPeer:
    """A node that knows its peer only as `NAME`."""
    return NodeWithPeer(program, stack, tmp_path, 0, NAME)


@pytest.fixture
def dns(named: NodeWithPeer, tmp_path: Path) -> SystemFaults:
    faults = SystemFaults(tmp_path / "faults", named.node)
    faults.resolve(NAME, "127.0.0.1")
    return faults


def test_a_look_up_may_take_longer_than_dialling(named: NodeWithPeer, dns: SystemFaults) -> None:
    dns.resolve(NAME, HANG)
    named.node.start()
    named.logs("peer_dns", f"look-up of {NAME} is taking over 1 s; check the name servers")
    assert dns.look_ups().count(NAME) == 1
    dns.resolve(NAME, "127.0.0.1")
    named.pair()


def test_a_look_up_that_hangs_delays_neither_dialling_nor_stopping(
    named: NodeWithPeer, dns: SystemFaults
) -> None:
    named.node.start()
    control, _ = named.pair()
    dns.resolve(NAME, HANG)
    before = len(dns.look_ups())
    for _ in range(3):
        control.close()
        control, _ = named.pair()
    # The node has also been dialling slot 2, whose address needs no look-up.
    assert dns.look_ups()[before:] == [NAME]
    assert named.node.terminate() == 0


def test_the_last_address_is_used_if_look_ups_fail(named: NodeWithPeer, dns: SystemFaults) -> None:
    named.node.start()
    control, _ = named.pair()
    dns.resolve(NAME)
    control.close()
    named.pair()
    named.logs("peer_dns", f"{FAILED}; using the last answer, 127.0.0.1")


def test_a_name_that_never_resolved_is_logged_once_and_tried_again(
    named: NodeWithPeer, dns: SystemFaults
) -> None:
    dns.resolve(NAME)
    named.node.start()
    eventually(lambda: dns.look_ups().count(NAME) > 3, "it tries again")
    dns.resolve(NAME, "127.0.0.1")
    named.pair()
    named.logs("peer_up")
    assert len(named.lines("peer_unreachable", FAILED)) == 1


@pytest.mark.parametrize("is_slow", [False, True])
@pytest.mark.needs_loopback_range
def test_a_changed_record_is_followed_to_each_of_its_addresses(
    is_slow: bool, named: NodeWithPeer, dns: SystemFaults
) -> None:
    dns.resolve(NAME, "127.0.0.2")
    named.node.start()
    named.logs("peer_unreachable", "slot=1")
    if is_slow:
        dns.resolve(NAME, HANG)
        named.logs("peer_dns")
    dns.resolve(NAME, "127.0.0.2", "127.0.0.1", "127.0.0.3")
    named.pair()


def python_peer(stack: ExitStack, rig: NodeWithPeer, arguments: list[str]) -> Server:
    """Start a real node in slot 1."""
    rig.listener.close()
    peer = Server(
        PYTHON,
        env={CLUSTER_SECRET_ENV: CLUSTER_SECRET},
        cluster=rig.members.replace(NAME, "127.0.0.1"),
        slot="1",
        data_dir=str(rig.data.with_name("peer")),
    )
    peer.arguments = arguments
    stack.enter_context(closing(peer)).start()
    return peer


@pytest.mark.needs_loopback_range
def test_a_certificate_must_contain_the_name_not_its_address(
    stack: ExitStack, named: NodeWithPeer, dns: SystemFaults, tmp_path: Path
) -> None:
    files = make_certificates(tmp_path)
    dns.resolve(NAME, "127.0.0.1", "127.0.0.2")
    named.node.arguments = tls_flags(files, files)
    python_peer(stack, named, tls_flags(files, files))
    named.node.start()
    named.logs("peer_unreachable", "the certificate was rejected")
    assert all(
        NAME in line.partition("rejected")[2]
        for line in named.lines("peer_unreachable", "rejected")
    )
    # Nobody listens in slot 2, and TLS is not blamed for that.
    named.logs("peer_unreachable", "slot=2")
    assert not any("TLS" in line for line in named.lines("peer_unreachable", "slot=2"))
    assert not named.lines("peer_up")


@sampled_in_python("It is the peer in each of ticketingd's cases.")
@pytest.mark.parametrize(
    ("slot", "own", "theirs", "event", "text"),
    [
        (0, "good", "good", "peer_up", ""),
        (2, "good", "good", "peer_up", ""),
        (0, "good", "foreign", "peer_unreachable", "the certificate was rejected"),
        (2, "good", "foreign", "peer_refused", "the certificate was rejected"),
        (0, "good", "none", "peer_unreachable", "the TLS handshake failed"),
        (2, "good", "none", "peer_refused", "the TLS handshake failed"),
        (0, "none", "good", "peer_unreachable", "during the handshake"),
        (2, "none", "good", "peer_refused", "the peer uses TLS, but this node has no"),
    ],
)
def test_tls_needs_one_authority_at_both_ends(
    program: list[str],
    slot: int,
    own: str,
    theirs: str,
    event: str,
    text: str,
    stack: ExitStack,
    tmp_path: Path,
) -> None:
    (tmp_path / "foreign").mkdir()
    good, foreign = make_certificates(tmp_path), make_certificates(tmp_path / "foreign")
    flags = {"none": [], "good": tls_flags(good, good), "foreign": tls_flags(foreign, good)}
    rig = NodeWithPeer(program, stack, tmp_path, slot)
    rig.node.arguments = flags[own]
    peer = python_peer(stack, rig, flags[theirs])
    rig.node.start()
    rig.logs(event, text)
    said = "peer_up" if event == "peer_up" else " peer_.*(TLS|handshake)"
    eventually(lambda: re.search(said, peer.log), "the peer logs it too")
    assert bool(rig.lines("peer_up")) == (event == "peer_up")
