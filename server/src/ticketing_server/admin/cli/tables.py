r"""Formats the output of `ticketing-admin` as tables or JSON. JSON has only ASCII, with `\xNN`."""

import json
import re
import unicodedata
from collections.abc import Iterable, Sequence
from typing import Any

from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.cluster.serving import fingerprint
from ticketing_server.driver.logger import defused, escape, readable
from ticketing_server.protocol.constants_gen import HOLDER_LIMIT_SHARED
from ticketing_server.protocol.session_v3 import FINGERPRINT_STANDALONE
from ticketing_server.settings.values import short_duration

MODES = {pb.MODE_MEMORY: "memory", pb.MODE_DURABLE: "durable", pb.MODE_CLUSTER: "cluster"}
ROLES = {
    pb.ROLE_ALONE: "alone",
    pb.ROLE_LEADER: "leader",
    pb.ROLE_FOLLOWER: "follower",
    pb.ROLE_CANDIDATE: "candidate",
    pb.ROLE_LEARNER: "learner",
}
KINDS = {
    pb.Member.KIND_VOTER: "voter",
    pb.Member.KIND_LEARNER: "learner",
    pb.Member.KIND_VACANT: "vacant",
}
STATES = {
    pb.Waiter.STATE_ATTACHED: "attached",
    pb.Waiter.STATE_HELD_BACK: "held_back",
    pb.Waiter.STATE_DETACHED: "detached",
}
_MAYBE_DECEPTIVE = re.compile(r" (?= )|(?<=[^ -~])[\u200c\u200d](?=[^ -~])|(?P<other>[^ -~])")
"""A space before another one, a joiner inside a word that may need it, or any other non-ASCII."""


def align(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Format a table with aligned columns. Cells in the last column can be any length."""
    lines = [head, *rows]
    widths = [max(_width(line[i]) for line in lines) for i in range(len(head) - 1)]

    def padded(line: Sequence[str]) -> list[str]:
        return [
            cell + " " * (width - _width(cell)) for cell, width in zip(line, widths, strict=False)
        ]

    return "".join("  ".join([*padded(line), line[-1]]).rstrip() + "\n" for line in lines)


def _width(text: str) -> int:
    """Return how many columns of a terminal the text fills."""
    if text.isascii():
        return len(text)
    visible = (char for char in text if unicodedata.category(char) not in ("Mn", "Me", "Cf"))
    return sum(2 if unicodedata.east_asian_width(char) in ("W", "F") else 1 for char in visible)


def name(label: str) -> str:
    """Format a client's label so that it can't hide characters or imitate the next column."""

    def shown(match: re.Match[str]) -> str:
        is_hidden = match["other"] and unicodedata.category(match[0]) in ("Cf", "Zs")
        return escape(match[0]) if is_hidden or match[0] == " " else match[0]

    return _MAYBE_DECEPTIVE.sub(shown, readable(label)) or "-"


def keys(values: Iterable[bytes]) -> str:
    """Join keys with commas, as in the log. Any commas in the keys themselves are escaped."""
    return ",".join(readable(value).replace(",", "\\x2c") for value in values)


def as_json(value: object) -> str:
    """Format a value as JSON."""
    return json.dumps(value, indent=2) + "\n"


def state_line(state: pb.AppliedState) -> str:
    """Return the first line of output, which describes the node and how up to date it is."""
    role = ROLES.get(state.role, "?")
    mode = MODES.get(state.mode, "?")
    where = f", slot {state.slot}" if state.HasField("slot") else ""
    leader = f", leader {escape(state.leader)}" if state.leader else ""
    return (
        f"{mode}: {role}{where}, term {state.term}, index {state.index},"
        f" cluster time {state.cluster_time_ms}ms{leader}\n"
    )


def state_json(state: pb.AppliedState) -> dict[str, Any]:
    """Convert a node's state to a JSON object.

    No number in it exceeds 2^53, so JSON parsers can read it without losing precision.
    """
    return {
        "mode": MODES.get(state.mode),
        "role": ROLES.get(state.role),
        "slot": state.slot if state.HasField("slot") else None,
        "term": state.term,
        "index": state.index,
        "cluster_time_ms": state.cluster_time_ms,
        "leader": escape(state.leader),
    }


# Tickets and waiters


def _with_limits(
    head: Sequence[str], rows: Iterable[Sequence[str]], limits: list[int], always: bool
) -> str:
    """Format a table, with a column of limits if that is asked for or a row isn't exclusive."""
    if not always and max(limits, default=1) <= 1:
        return align(head, rows)
    cells = ["shared" if limit == HOLDER_LIMIT_SHARED else str(limit or 1) for limit in limits]
    return align(
        (*head[:-1], "LIMIT", head[-1]),
        ((*row[:-1], cell, row[-1]) for row, cell in zip(rows, cells, strict=True)),
    )


def _limit_json(limit: int) -> dict[str, Any]:
    is_shared = limit == HOLDER_LIMIT_SHARED
    return {"limit": None if is_shared else limit or 1, "shared": is_shared}


def tickets_table(tickets: Sequence[pb.Ticket], with_limits: bool = False) -> str:
    """Format a table of tickets."""
    head = ("TOKEN", "HELD", "LEFT", "NAME", "PEER", "CLIENT", "KEYS")
    rows = (
        (
            str(ticket.token),
            short_duration(ticket.held_ms) + (" (stuck)" if ticket.stuck else ""),
            short_duration(ticket.left_ms),
            name(ticket.name or ticket.last_name),
            readable(ticket.peer) or "-",
            str(ticket.owner),
            keys(ticket.keys),
        )
        for ticket in tickets
    )
    return _with_limits(head, rows, [ticket.limit for ticket in tickets], with_limits)


def ticket_json(ticket: pb.Ticket) -> dict[str, Any]:
    """Convert a ticket to a JSON object. Tokens and ids become strings, because many JSON parsers
    can't represent such large numbers exactly."""
    return {
        "token": str(ticket.token),
        "keys": [escape(key) for key in ticket.keys],
        "client_id": str(ticket.owner),
        "connected": ticket.connected,
        "name": escape(ticket.name),
        "peer": escape(ticket.peer),
        "last_name": escape(ticket.last_name),
        "held_ms": ticket.held_ms,
        "left_ms": ticket.left_ms,
        "stuck": ticket.stuck,
        **_limit_json(ticket.limit),
    }


def waiters_table(waiters: Sequence[pb.Waiter], with_limits: bool = False) -> str:
    """Format a table of waiters."""
    head = ("JOINED", "STATE", "WAITED", "LEFT", "NAME", "PEER", "CLIENT", "KEYS")
    rows = (
        (
            str(waiter.joined),
            STATES.get(waiter.state, "?"),
            short_duration(waiter.waited_ms),
            short_duration(waiter.left_ms) if waiter.HasField("left_ms") else "no end",
            name(waiter.name or waiter.last_name),
            readable(waiter.peer) or "-",
            str(waiter.owner),
            keys(waiter.keys),
        )
        for waiter in waiters
    )
    return _with_limits(head, rows, [waiter.limit for waiter in waiters], with_limits)


def waiter_json(waiter: pb.Waiter) -> dict[str, Any]:
    """Convert a waiter to a JSON object."""
    return {
        "joined": str(waiter.joined),
        "keys": [escape(key) for key in waiter.keys],
        "client_id": str(waiter.owner),
        "state": STATES.get(waiter.state),
        "name": escape(waiter.name),
        "peer": escape(waiter.peer),
        "last_name": escape(waiter.last_name),
        "waited_ms": waiter.waited_ms,
        "left_ms": waiter.left_ms if waiter.HasField("left_ms") else None,
        **_limit_json(waiter.limit),
    }


# Status


def status_table(status: pb.StatusResponse) -> str:
    """Format a node's status, followed by tables of cluster slots and contended keys."""
    waiters = f"{status.waiters_attached} attached, {status.waiters_held_back} held back,"
    rows = [
        ("version", f"{escape(status.version)} ({escape(status.engine)})"),
        ("up", short_duration(status.uptime_ms)),
        ("draining", "yes" if status.draining else "no"),
        ("tickets", _tickets_text(status)),
        ("stuck tickets", str(status.stuck_tickets)),
        ("waiters", f"{waiters} {status.waiters_detached} detached"),
        ("longest queue", str(status.longest_queue)),
        ("oldest waiter", short_duration(status.oldest_waiter_age_ms)),
        ("connections", str(status.connections)),
        ("grants", str(status.grants)),
        ("loop lag", f"{status.loop_lag_us / 1_000:.1f}ms"),
    ]
    if status.not_ready:
        rows.insert(0, ("not ready", defused(status.not_ready)))
    if status.HasField("grants_paused"):
        pause = status.grants_paused
        text = f"for another {short_duration(pause.left_ms)}, because {defused(pause.why)}"
        rows.insert(0, ("grants paused", text))
    if status.node_id:
        rows += [
            ("node id", f"{status.node_id:016x}"),
            ("cluster id", status.cluster_id.hex() or "none yet"),
            ("committed", str(status.commit_index)),
            ("checksum", status.checksum.hex()),
        ]
    if status.table_version:
        rows.append(("table version", _table_version_text(status)))
    rows.append(("fingerprint", _fingerprint(status) or "none yet"))
    text = state_line(status.state) + align(rows[0], rows[1:])
    if status.members:
        text += "\n" + members_table(status.members)
    if status.contended_keys:
        text += "\n" + _contended_table(status.contended_keys)
    return text


def _contended_table(contended: Iterable[pb.ContendedKey]) -> str:
    rows = (
        (short_duration(it.total_wait_ms), str(it.waits), str(it.gave_up), keys([it.key]))
        for it in contended
    )
    return align(("WAITED", "WAITS", "GAVE UP", "CONTENDED IN THE LAST MINUTE"), rows)


def _tickets_text(status: pb.StatusResponse) -> str:
    if not (shared := status.shared_tickets):
        return f"{status.tickets} of {status.held_keys} keys"
    return f"{status.tickets}, of which {shared} are shared"


def _table_version_text(status: pb.StatusResponse) -> str:
    old = ", ".join(
        f"slot {member.slot} ({'old release' if member.table_version else 'not connected'})"
        for member in status.members
        if member.blocks_upgrade
    )
    return (
        f"{status.table_version}; the upgrade waits for {old}" if old else str(status.table_version)
    )


def _fingerprint(status: pb.StatusResponse) -> str:
    """Return the fingerprint that identifies the server or cluster to clients.

    Return "" if the cluster hasn't been created yet.
    """
    if status.state.mode != pb.MODE_CLUSTER:
        return FINGERPRINT_STANDALONE.hex()
    return fingerprint(status.cluster_id).hex() if status.cluster_id else ""


def members_table(members: Iterable[pb.Member]) -> str:
    """Format a table of the cluster's slots."""
    head = ("SLOT", "KIND", "ROLE", "NODE", "LAG", "HEARD", "ADDRESS")
    rows = (
        (
            str(member.slot),
            KINDS.get(member.kind, "?"),
            "leader" if member.is_leader else "-",
            f"{member.node_id:016x}" if member.node_id else "-",
            str(member.lag_entries) if member.HasField("lag_entries") else "-",
            f"{short_duration(member.heard_ms_ago)} ago"
            if member.HasField("heard_ms_ago")
            else "-",
            readable(member.address) or "-",
        )
        for member in members
    )
    return align(head, rows)


def status_json(status: pb.StatusResponse) -> dict[str, Any]:
    """Convert the node and cluster status to a JSON object."""
    return {
        "state": state_json(status.state),
        "version": escape(status.version),
        "engine": escape(status.engine),
        "uptime_ms": status.uptime_ms,
        "draining": status.draining,
        "not_ready": status.not_ready or None,
        "grants_paused": _pause_json(status),
        "tickets": status.tickets,
        "held_keys": status.held_keys,
        "shared_tickets": status.shared_tickets,
        "stuck_tickets": status.stuck_tickets,
        "table_version": status.table_version or 1,
        "waiters": {
            "attached": status.waiters_attached,
            "held_back": status.waiters_held_back,
            "detached": status.waiters_detached,
        },
        "longest_queue": status.longest_queue,
        "oldest_waiter_age_ms": status.oldest_waiter_age_ms,
        "contended_keys": [_contended_json(contended) for contended in status.contended_keys],
        "connections": status.connections,
        "grants": status.grants,
        "loop_lag_ms": status.loop_lag_us / 1_000,
        "node_id": f"{status.node_id:016x}" if status.node_id else None,
        "cluster_id": status.cluster_id.hex() or None,
        "fingerprint": _fingerprint(status) or None,
        "commit_index": status.commit_index,
        "checksum": status.checksum.hex() or None,
        "members": [_member_json(member) for member in status.members],
    }


def _contended_json(contended: pb.ContendedKey) -> dict[str, Any]:
    return {
        "key": escape(contended.key),
        "waits": contended.waits,
        "total_wait_ms": contended.total_wait_ms,
        "gave_up": contended.gave_up,
    }


def _pause_json(status: pb.StatusResponse) -> dict[str, Any] | None:
    if not status.HasField("grants_paused"):
        return None
    pause = status.grants_paused
    return {"reason": pause.reason, "why": pause.why, "left_ms": pause.left_ms}


def _member_json(member: pb.Member) -> dict[str, Any]:
    return {
        "slot": member.slot,
        "kind": KINDS.get(member.kind),
        "is_leader": member.is_leader,
        "node_id": f"{member.node_id:016x}" if member.node_id else None,
        "address": escape(member.address),
        "lag_entries": member.lag_entries if member.HasField("lag_entries") else None,
        "heard_ms_ago": member.heard_ms_ago if member.HasField("heard_ms_ago") else None,
        "table_version": member.table_version or None,
        "blocks_upgrade": member.blocks_upgrade,
    }
