"""Metrics for durable mode and clusters: the log, leadership, the disk and peers."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from prometheus_client.metrics_core import Metric

from ticketing_server.cluster.values import ClusterStatus
from ticketing_server.web import metrics_gen as m
from ticketing_server.web.metrics_family import family

if TYPE_CHECKING:
    from ticketing_server.driver.node_driver import NodeDriver


def node_families(driver: NodeDriver) -> Iterator[Metric]:
    """Yield the node and disk metrics."""
    status = driver.node.cluster_status()
    yield from _raft_families(driver, status)
    yield from _peer_families(driver, status)
    redirects = driver.node.serving.redirects
    yield family(m.REDIRECTED_CLIENTS_TOTAL, redirects.new_clients)
    yield family(m.LEADER_WELCOMES_TOTAL, redirects.leader_welcomes)
    yield family(m.RETURNING_CLIENTS, redirects.returning(driver.node.raft.now_ns))
    yield family(m.RELAYED_CONNECTIONS, redirects.relaying.relays)
    yield family(m.WAL_FSYNC_DURATION_SECONDS, driver.fsyncs)
    yield family(m.WAL_BYTES, driver.wal_bytes)
    yield family(m.WAL_ROOM_BYTES, driver.wal_room_bytes)
    yield family(m.SNAPSHOT_DURATION_SECONDS, driver.snapshots)


def _raft_families(driver: NodeDriver, status: ClusterStatus) -> Iterator[Metric]:
    voters = [member.node_id for member in status.members if member.kind == "voter"]
    yield family(m.RAFT_HAS_LEADER, status.leader_slot is not None)
    yield family(m.RAFT_IS_LEADER, status.leader_slot == status.slot)
    yield family(m.RAFT_IS_VOTER, status.node_id in voters)
    yield family(m.RAFT_VOTERS, len(voters))
    yield family(m.RAFT_TERM, status.term)
    yield family(m.RAFT_COMMIT_INDEX, status.commit)
    yield family(m.RAFT_APPLIED_INDEX, status.applied)
    yield family(m.RAFT_PROPOSALS_PENDING, status.pending)
    yield family(m.RAFT_LEADER_CHANGES_TOTAL, driver.leader_changes)
    yield family(m.RAFT_CLUSTER_INFO, {status.cluster_id.hex(): 1})


def _peer_families(driver: NodeDriver, status: ClusterStatus) -> Iterator[Metric]:
    peers = [
        member
        for member in status.members
        if member.node_id != status.node_id and member.kind != "learner"
    ]
    compared = driver.node.comparisons
    results = {
        (slot, result): counts[slot]
        for slot in range(driver.node.settings.slots)
        if slot != status.slot
        for result, counts in (("same", compared.same), ("different", compared.different))
    }
    yield family(m.RAFT_COMPARISONS_TOTAL, results)
    yield family(m.RAFT_PEER_UP, {peer.slot: peer.is_up for peer in peers})
    lags = {peer.slot: peer.lag for peer in peers if peer.lag is not None}
    yield family(m.RAFT_PEER_LAG_ENTRIES, lags)
    trips_ns = {} if driver.peers is None else driver.peers.round_trips_ns()
    yield family(m.RAFT_PEER_ROUND_TRIP_SECONDS, {slot: ns / 1e9 for slot, ns in trips_ns.items()})


def _leader_console(driver: NodeDriver, status: ClusterStatus) -> str | None:
    """Return the URL of the leader's console, if another node leads and has announced one."""
    if driver.peers is None or status.leader_slot is None:
        return None
    address = driver.peers.console_address(status.leader_slot).decode(errors="replace")
    return f"http://{address}/" if address else None


def status_fields(driver: NodeDriver) -> dict[str, Any]:
    """Return the node-specific fields for /status.

    Ids are encoded as strings, because they are too large for JavaScript numbers to represent
    exactly.
    """
    status = driver.node.cluster_status()
    return {
        "slot": status.slot,
        "node_id": f"{status.node_id:016x}",
        "cluster_id": status.cluster_id.hex(),
        "role": status.role,
        "leader_slot": status.leader_slot,
        "leader_console": _leader_console(driver, status),
        "term": status.term,
        "commit": status.commit,
        "applied": status.applied,
        "checksum": status.checksum.hex(),
        "snapshot_index": status.snapshot_index,
        "pending": status.pending,
        "grants_held_s": round(driver.grants_held_s(), 3),
        "members": [
            {
                "slot": member.slot,
                "node_id": None if member.node_id is None else f"{member.node_id:016x}",
                "address": member.address.decode("ascii", "replace"),
                "kind": member.kind,
                "up": member.is_up,
                "lag": member.lag,
                "table_version": member.table_version,
                "blocks_upgrade": member.blocks_upgrade,
            }
            for member in status.members
        ],
    }
