"""Builds the administration service's responses."""

import math
from collections.abc import Iterable

from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.service.host import Host, MemberInfo, NodeInfo
from ticketing_server.dispatcher.interface import Page, TicketInfo, WaiterInfo
from ticketing_server.dispatcher.queries import PAGE_BYTES_MAX

_MS, _US = 1_000_000, 1_000
_MODES = {"memory": pb.MODE_MEMORY, "durable": pb.MODE_DURABLE, "cluster": pb.MODE_CLUSTER}
_ROLES = {
    "alone": pb.ROLE_ALONE,
    "leader": pb.ROLE_LEADER,
    "follower": pb.ROLE_FOLLOWER,
    "candidate": pb.ROLE_CANDIDATE,
    "learner": pb.ROLE_LEARNER,
}
_KINDS = {
    "voter": pb.Member.KIND_VOTER,
    "learner": pb.Member.KIND_LEARNER,
    "vacant": pb.Member.KIND_VACANT,
}
_STATES = {
    "attached": pb.Waiter.STATE_ATTACHED,
    "held_back": pb.Waiter.STATE_HELD_BACK,
    "detached": pb.Waiter.STATE_DETACHED,
}


def applied_state(node_info: NodeInfo) -> pb.AppliedState:
    """Build the message that reports the node's role and how up to date its state is."""
    return pb.AppliedState(
        mode=_MODES[node_info.mode],
        role=_ROLES[node_info.role],
        slot=node_info.slot,
        term=node_info.term,
        index=node_info.applied,
        cluster_time_ms=node_info.cluster_time_ns // _MS,
        leader=_text(node_info.leader),
    )


def status(host: Host) -> pb.StatusResponse:
    """Build a status response with the node's counters and the cluster membership."""
    counters = host.counters()
    state = host.state
    pause = state.pause()
    paused = pb.Pause(reason=pause.reason, why=pause.why, left_ms=math.ceil(pause.left_s * 1_000))
    response = pb.StatusResponse(
        state=applied_state(host.node_info()),
        version=state.version,
        engine=state.engine,
        uptime_ms=int(host.uptime_s() * 1_000),
        draining=state.draining,
        not_ready=_text(state.not_ready()),
        grants_paused=paused if pause.left_s else None,
        tickets=counters.tickets,
        held_keys=counters.held_keys,
        shared_tickets=counters.shared_tickets,
        stuck_tickets=counters.stuck_tickets,
        table_version=counters.table_version,
        waiters_attached=counters.waiters_attached,
        waiters_held_back=counters.waiters_held_back,
        waiters_detached=counters.waiters_detached,
        longest_queue=counters.longest_queue,
        oldest_waiter_age_ms=counters.oldest_waiter_age_ns // _MS,
        connections=sum(counters.connections.values()),
        grants=counters.grants_immediate + counters.grants_handoff,
        loop_lag_us=int(state.loop_lag_s * 1_000_000),
    )
    response.contended_keys.extend(
        pb.ContendedKey(key=key, waits=waits, total_wait_ms=total_wait_ns // _MS, gave_up=gave_up)
        for key, waits, total_wait_ns, gave_up in host.dispatcher.contended_keys()
    )
    if host.node is not None:
        info = host.node.cluster_info()
        response.node_id = info.node_id
        response.cluster_id = info.cluster_id
        response.commit_index = info.commit
        response.checksum = info.checksum
        response.members.extend(map(_member, info.members))
    return response


def tickets(node_info: NodeInfo, page: Page, newest: int, run_id: int) -> pb.ListTicketsResponse:
    """Return a reply with a page of tickets."""
    found = [ticket(info) for info in page.infos if isinstance(info, TicketInfo)]
    state = applied_state(node_info)
    return pb.ListTicketsResponse(
        state=state, tickets=found, next_after=page.after, newest=newest, run_id=run_id
    )


def waiters(node_info: NodeInfo, page: Page, newest: int, run_id: int) -> pb.ListWaitersResponse:
    """Return a reply with a page of waiters."""
    found = _fitting(_waiter(info) for info in page.infos if isinstance(info, WaiterInfo))
    after = page.after if len(found) == len(page.infos) else found[-1].joined
    state = applied_state(node_info)
    return pb.ListWaitersResponse(
        state=state, waiters=found, next_after=after, newest=newest, run_id=run_id
    )


def ticket(info: TicketInfo) -> pb.Ticket:
    """Convert a ticket to a protobuf message."""
    return pb.Ticket(
        token=info.token,
        keys=info.keys,
        owner=info.owner,
        connected=info.connection is not None,
        name=_text(info.label),
        peer=_text(info.peer),
        last_name=_text(info.last_label),
        held_ms=info.held_ns // _MS,
        left_ms=info.left_ns // _MS,
        limit=info.limit,
        stuck=info.is_stuck,
    )


def _waiter(info: WaiterInfo) -> pb.Waiter:
    return pb.Waiter(
        joined=info.joined,
        keys=info.keys,
        owner=info.owner,
        state=_STATES[info.state],
        name=_text(info.label),
        peer=_text(info.peer),
        last_name=_text(info.last_label),
        waited_ms=info.waited_ns // _MS,
        left_ms=None if info.left_ns is None else info.left_ns // _MS,
        limit=info.limit,
    )


def _member(info: MemberInfo) -> pb.Member:
    return pb.Member(
        slot=info.slot,
        kind=_KINDS[info.kind],
        node_id=info.node_id,
        address=_text(info.address),
        is_leader=info.is_leader,
        lag_entries=info.lag_entries,
        heard_ms_ago=None if info.heard_ns_ago is None else info.heard_ns_ago // _MS,
        table_version=info.table_version,
        blocks_upgrade=info.blocks_upgrade,
    )


def _fitting(items: Iterable[pb.Waiter]) -> list[pb.Waiter]:
    """Return as many items as fit into one message, always including the first."""
    fitting: list[pb.Waiter] = []
    size = 0
    for item in items:
        fitting.append(item)
        size += item.ByteSize()
        if size > PAGE_BYTES_MAX:
            break
    return fitting


def _text(value: str) -> str:
    """Escape characters that aren't valid in a protobuf string."""
    return value.encode("utf-8", "backslashreplace").decode()
