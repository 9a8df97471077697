"""The `check` subcommand, which judges and prints what a survey of all addresses has found."""

import json
import os
import sys

from ticketing._cli.calls import InterruptedBy, interrupt_on_signals
from ticketing._cli.outcomes import Exit, escaped, report, say, shown
from ticketing._cli.requests import CheckRequest
from ticketing._cli.survey import CONNECTIONS_MAX, Row, Survey
from ticketing._core.urls import Endpoint
from ticketing._wire import constants_gen as c
from ticketing.errors import AuthError, ConnectionFailedError, TicketingError

_ROLES = {
    c.ROLE_STANDALONE: "single",
    c.ROLE_LEADER: "leader",
    c.ROLE_FOLLOWER: "follower",
    c.ROLE_UNKNOWN: "leaderless",
}
_FINGERPRINT_DIGITS = 12
_TWO_HOLDERS = "a key can have two holders, so list only one server, or the nodes of one cluster"
_ONE_NODE = (
    "they lead to one node, or a follower relays because this machine couldn't reach the leader"
)


def check(request: CheckRequest) -> int:
    """Check all endpoints and return the exit code, or -N if interrupted by signal N."""
    interrupt_on_signals()
    try:
        rows = Survey(request.prefix).run()
    except InterruptedBy as interruption:
        return -interruption.number
    except TicketingError as error:
        return report(error)
    problems, warnings = _judge(rows)
    key = next((row.key for row in rows if row.grant == "released"), None)
    if request.as_json:
        text = json.dumps(
            {
                "ok": not problems,
                "key": key and os.fsdecode(key),
                "problems": [str(problem) for problem in problems],
                "warnings": warnings,
                "addresses": [_fields(row) for row in rows],
            }
        )
    else:
        text = _table(rows) + (f"\ntook and released {shown([key])}" if key else "")
    encoding = getattr(sys.stdout, "encoding", None) or "utf-8"
    print(text.encode(encoding, "backslashreplace").decode(encoding), flush=True)
    for line in (*(f"warning: {warning}" for warning in warnings), *problems):
        say(line)
    if not problems:
        return Exit.OK
    return Exit.AUTH if all(isinstance(one, AuthError) for one in problems) else Exit.NO_SERVER


def _judge(rows: list[Row]) -> tuple[list[TicketingError], list[str]]:
    """Return the problems, which fail the check, and the warnings."""
    problems: list[TicketingError] = []
    twins = _with_the_same_slot(rows)
    warnings = [
        f"{' and '.join(map(_name, group))} greet with the same slot, {group[0].slot}: {_ONE_NODE}"
        for group in twins
    ]
    # A follower that relays looks like the leader.
    followed = {row.welcome.leader for group in twins for row in group if row.welcome}
    followed |= {
        row.welcome.leader for row in rows if row.welcome and row.welcome.role == c.ROLE_FOLLOWER
    }
    has_alternatives = sum(row.named_by is None for row in rows) > 1
    limit_ms = (
        c.CLIENT_CONNECT_TIMEOUT_SEVERAL_MS if has_alternatives else c.CLIENT_CONNECT_TIMEOUT_MS
    )
    for row in rows:
        if row.error is None:
            if row.greeted_ms is not None and row.greeted_ms > limit_ms:
                warnings.append(
                    f"{_name(row)}: the greeting took {row.greeted_ms:.0f} ms, but clients give up"
                    f" after {limit_ms} ms"
                )
            continue
        text = f"{_name(row)}: {row.error}"
        if row.named_by is not None and row.greeted_ms is None:
            text += "; check the leader's --advertise setting, and the way to that address"
        is_unused = row.named_by is not None and row.endpoint not in followed
        if (is_unused and row.greeted_ms is None) or _works_in_other_family(row, rows):
            warnings.append(text)
        else:
            problems.append(type(row.error)(text))
    if text := _separate_services(rows) or _single_among_several(rows):
        problems.append(ConnectionFailedError(text))
    if not problems and not any(row.grant == "released" for row in rows):
        problems.append(ConnectionFailedError(f"no address granted the key: {_why_no_grant(rows)}"))
    return problems, warnings


def _why_no_grant(rows: list[Row]) -> str:
    causes = "the leader is changing, or its --advertise setting leads to a follower"
    if row := next((row for row in rows if row.is_sent_back), None):
        return (
            f"{CONNECTIONS_MAX} connections to {_name(row)} reached only followers; if that is a"
            f" load balancer, it must use round robin and reach every node; otherwise {causes}"
        )
    return causes


def _with_the_same_slot(rows: list[Row]) -> list[list[Row]]:
    """Return the groups of the URL's endpoints at which the same node has answered."""
    groups: dict[tuple[bytes, int], dict[Endpoint, Row]] = {}
    for row in rows:
        if row.welcome and row.slot is not None and row.named_by is None:
            groups.setdefault((row.welcome.fingerprint, row.slot), {}).setdefault(row.endpoint, row)
    return [list(group.values()) for group in groups.values() if len(group) > 1]


def _works_in_other_family(row: Row, rows: list[Row]) -> bool:
    """Return whether a name just lacks IPv6, or IPv4, as `localhost` often does."""
    siblings = [one for one in rows if one.endpoint == row.endpoint]
    family = [one for one in siblings if (":" in one.address) == (":" in row.address)]
    is_unreachable = all(one.connection_ms is None for one in family)
    return is_unreachable and any(one.error is None for one in siblings)


def _separate_services(rows: list[Row]) -> str:
    granting = [_name(row) for row in rows if row.grant == "released"]
    if len(granting) > 1:
        names = " and ".join(granting)
        return f"{names} are separate services: they granted the same key at once; {_TWO_HOLDERS}"
    by_fingerprint: dict[bytes, str] = {}
    for row in rows:
        if row.welcome is not None:
            by_fingerprint.setdefault(row.welcome.fingerprint, _name(row))
    if len(by_fingerprint) > 1:
        names = " and ".join(by_fingerprint.values())
        return f"{names} are separate services: their fingerprints differ; {_TWO_HOLDERS}"
    return ""


def _single_among_several(rows: list[Row]) -> str:
    listed = {row.endpoint for row in rows if row.named_by is None}
    singles = [row for row in rows if row.welcome and row.welcome.role == c.ROLE_STANDALONE]
    if singles and len(listed) > 1:
        return (
            f"{_name(singles[0])} is a single server, but the URL has several endpoints, so clients"
            " refuse it; list only one server, or the nodes of one cluster"
        )
    return ""


def _name(row: Row) -> str:
    name = escaped(str(row.endpoint))
    if row.address not in ("", row.endpoint.host):
        name += f" at {row.address}"
    return f"{name} (named as the leader by {row.named_by})" if row.named_by else name


def _fields(row: Row) -> dict[str, object]:
    def text(endpoint: Endpoint | None) -> str | None:
        return None if endpoint is None else str(endpoint)

    welcome = row.welcome
    is_refused = row.step == "secret" and isinstance(row.error, AuthError)
    return {
        "endpoint": str(row.endpoint),
        "address": row.address or None,
        "named_by": text(row.named_by),
        "ok": row.error is None,
        "lookup_ms": row.lookup_ms,
        "connection_ms": row.connection_ms,
        "tls_ms": row.tls_ms,
        "secret": "accepted" if welcome else "refused" if is_refused else None,
        "role": welcome and _ROLES[welcome.role],
        "leader": welcome and text(welcome.leader),
        "fingerprint": welcome and welcome.fingerprint.hex(),
        "round_trip_ms": row.round_trip_ms,
        "paused_ms": row.paused_ms,
        "grant": row.grant,
        "failed_step": row.error and row.step,
        "error": row.error and str(row.error),
    }


def _cells(row: Row) -> dict[str, str]:
    def ms(value: float | None) -> str:
        return "-" if value is None else f"{value:.1f} ms"

    def unless_failed(text: str, *steps: str) -> str:
        return "FAILED" if row.error is not None and row.step in steps else text

    welcome = row.welcome
    pause = "-" if row.paused_ms is None else "none"
    return {
        "ENDPOINT": escaped(str(row.endpoint)) + (" (advertised)" if row.named_by else ""),
        "ADDRESS": row.address or "-",
        "LOOK-UP": unless_failed(ms(row.lookup_ms), "lookup"),
        "CONNECTION": unless_failed(ms(row.connection_ms), "connection", "greeting"),
        "TLS": unless_failed(ms(row.tls_ms), "tls"),
        "SECRET": unless_failed("accepted" if welcome else "-", "secret"),
        "ROLE": _ROLES[welcome.role] if welcome else "-",
        "FINGERPRINT": welcome.fingerprint.hex()[:_FINGERPRINT_DIGITS] if welcome else "-",
        "ROUND TRIP": ms(row.round_trip_ms),
        "PAUSE": f"{row.paused_ms / 1000:.1f} s"
        if row.paused_ms
        else unless_failed(pause, "pause"),
        "KEY": unless_failed(row.grant or "-", "key"),
    }


def _table(rows: list[Row]) -> str:
    cells = [_cells(row) for row in rows]
    lines = [list(cells[0]), *(list(one.values()) for one in cells)]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    return "\n".join(
        "  ".join(map(str.ljust, line, widths, strict=True)).rstrip() for line in lines
    )
