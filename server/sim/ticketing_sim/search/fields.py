"""Simplifies a core's fields, so that equal situations compare equal.

Every call of a core happens at `NOW_NS`. To let time pass, the times that the core has stored move
back instead. `FIELDS` names every field, and the search refuses a core that has another: a new
deadline that was merely kept would never expire.
"""

from collections import deque
from collections.abc import Callable, Hashable
from typing import Any, NamedTuple

from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.messages import Entry, HardState, Snapshot
from ticketing_server.raft.timing import MS

NOW_NS = 1_000_000 * MS
STEP_NS = 400 * MS


class UnknownField(Exception):
    """Raised if the core's fields differ from `FIELDS`."""


class Shift(NamedTuple):
    """How a core's times and write numbers move."""

    is_timed: bool
    passed_ns: int
    synced: int
    """The number of the last synced write, which becomes number 0."""


type Rule = Callable[[Any, Shift], object]


def _kept(value: object, _shift: Shift) -> object:
    return value


def _unread(value: object, _shift: Shift) -> object:
    """Mark a constant, or a reference back to the core. It is kept, but not compared."""
    return value


def _cleared(to: object) -> Rule:
    return lambda _value, _shift: to


def _deadline(until_ns: int, shift: Shift) -> int:
    """Round a deadline up to the next step. Without time, every deadline has passed."""
    left_ns = max(0, until_ns - shift.passed_ns - NOW_NS) if shift.is_timed else 0
    return NOW_NS + left_ns + -left_ns % STEP_NS


def _aged(steps_max: int) -> Rule:
    return lambda at_ns, shift: max(at_ns - shift.passed_ns, NOW_NS - steps_max * STEP_NS)


def _in_this_step(at_ns: int | None, shift: Shift) -> int | None:
    return at_ns if shift.is_timed and not shift.passed_ns else None


def _renumbered(number: int, shift: Shift) -> int:
    return max(0, number - shift.synced)


def _each(rule: Rule) -> Rule:
    return lambda values, shift: deque((rule(value, shift) for value in values), values.maxlen)


def _record(record: Any, shift: Shift) -> object:
    """Apply the rules of a named tuple, which can't be changed in place."""
    if record is None:
        return None
    values = record._asdict()
    rules = _rules_of(record, values)
    return record._make(rules[name](value, shift) for name, value in values.items())


def _fields(kept: str, **others: Rule) -> dict[str, Rule]:
    return {**dict.fromkeys(kept.split(), _kept), **others}


FIELDS = {
    "Core": _fields(
        "node_id term vote role leader log commit applied snapshot history now_ns timer"
        " campaign_backoff saves peers is_full is_leaving is_reverted _state _saved_hard_state"
        " _unsaved_from _installed _now _after _was_elected is_timed has_pre_votes has_conflict",
        heard_ns=_in_this_step,
        refuses_votes_until_ns=_deadline,
        _hard_state_save=_renumbered,
        leader_commit=_cleared(None),
        timing=_unread,
        windows=_unread,
    ),
    "Log": _fields("base_index base_term _base_stamp _entries last_index last_term last_stamp"),
    "History": _fields("now voters changed_at _steps"),
    "ElectionTimer": _fields(
        "sync_ns _withdrew_term _was_stalled _has_postponed",
        deadline_ns=_deadline,
        attempts=_cleared(0),
        extra_ns=_cleared(0),
        _deferred_term=_cleared(-1),
        _timing=_unread,
        _entropy=_unread,
    ),
    "CampaignBackoff": _fields("last_ns cause _backoff_ns", _timing=_unread),
    "Saves": _fields(
        "stable_index", submitted=_renumbered, done=_renumbered, _pending=_each(_record)
    ),
    "_Pending": _fields("first last begun_ns", number=_renumbered),
    "Follower": _fields("is_receiving", _received=_cleared(0), _node=_unread),
    "Candidate": _fields(
        "name _is_pre _begun_ns _pre_votes _takes_pre_votes _votes _term",
        _own_vote_save=_renumbered,
        _node=_unread,
    ),
    "Leader": _fields(
        "rounds _last_index_at_election _base_stamp _elected_ns _noop_index _step_down_cause"
        " _leader_lease_seen_ns _uncommitted_bytes",
        transfer_target=_record,
        _commit_times_ns=lambda times, _shift: deque(maxlen=times.maxlen),
        peers=_unread,  # It is the same object as the core's `peers`.
        _node=_unread,
    ),
    "Transfer": _fields("target is_sent", until_ns=_deadline),
    "Rounds": _fields(
        "last confirmed", begun_ns=_aged(1), confirmed_sent_ns=_aged(2), _sent_ns=_each(_aged(2))
    ),
    "Progress": _fields(
        "state match match_round is_reverted next slot round answered paused paused_round snapshot"
        " snapshot_ns delivery has_given_way _inflight _inflight_bytes",
        heard_ns=_aged(1),
        had_space_ns=_cleared(NOW_NS),
        leader_lease_until_ns=_deadline,
    ),
    "Delivery": _fields(
        "missing_ns", sent=_cleared(0), _received=_cleared(0), _missing_from_ns=_cleared(None)
    ),
}
"""The rule for each field, by class. A time that is kept never ages."""

_VALUES = {int, bool, str, bytes, type(None), frozenset, Entry, HardState, Snapshot, Configuration}


def _rules_of(part: object, values: dict[str, Any]) -> dict[str, Rule]:
    name = type(part).__name__
    rules = FIELDS.get(name, {})
    if rules.keys() != values.keys():
        odd = ", ".join(f"{name}.{field}" for field in sorted(rules.keys() ^ values.keys()))
        raise UnknownField(f"the core and FIELDS in {__name__} disagree about {odd}")
    return rules


def simplify(part: Any, shift: Shift) -> Hashable:
    """Apply the rules to a core or a part of one, in place, and return a value to compare it by."""
    if type(part) in _VALUES:
        value: Hashable = part
        return value
    if isinstance(part, set):
        return frozenset(part)
    if isinstance(part, dict):
        return tuple([(name, simplify(item, shift)) for name, item in part.items()])
    if isinstance(part, list | tuple | deque):
        return tuple([simplify(item, shift) for item in part])
    values = vars(part)
    compared: list[Hashable] = []
    for name, rule in _rules_of(part, values).items():
        if rule is not _unread:
            item = values[name] = rule(values[name], shift)
            compared.append(item if type(item) in _VALUES else simplify(item, shift))
    return tuple(compared)
