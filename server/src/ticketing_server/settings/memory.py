"""Derives limits from `--max-memory`, so that no client can make the server use more.

Without that setting, the system's cap on memory lowers the limits on held keys and waiters. See "A
memory cap lowers two limits" in docs/internals/reasons.md.

The costs are those of `bench/soak/memory_costs.py`, with a margin for growing hash tables.
"""

from collections.abc import Mapping
from dataclasses import replace
from importlib.util import find_spec
from typing import Any, NamedTuple

from ticketing_server.cluster.values import SnapshotPolicy
from ticketing_server.dispatcher.load import SETS_PERCENT
from ticketing_server.protocol.limits import Limits
from ticketing_server.settings import memory_caps
from ticketing_server.settings.memory_caps import Cap
from ticketing_server.settings.sources import Given, SettingsError, shown
from ticketing_server.settings.table import MemoryPlan, Settings
from ticketing_server.settings.values import GIB, KIB, MIB, show_size
from ticketing_server.table.compiled import library
from ticketing_server.table.python.table import SHARED_TICKET_WEIGHT, WAITING_SET_WEIGHT

DERIVED = {"max-connections": "connections", "max-waiters": "waiters", "max-held-keys": "held_keys"}
"""The settings that `--max-memory` derives, and their fields in `Limits`."""
LEAST_IN_MEMORY = 128 * MIB
LEAST_ON_DISK = 256 * MIB
_WEIGHTS = {"connections": 3, "waiters": 4, "held_keys": 4}
_PYTHON_TABLE = {"waiters": 9_000, "held_keys": 1_800}
_COMPILED_TABLE = {"waiters": 6_500, "held_keys": 700}
_IN_SNAPSHOT = {"waiters": 2_150, "held_keys": 170}
_SNAPSHOT_COPIES = 7
"""How often the server and the snapshot subprocess may have a snapshot's bytes at one time."""
_CONNECTION = 20 * KIB
"""A connection with a share of parsed requests, and a pending handshake."""
_TLS = 64 * KIB
_TLS_READ_BUFFER = 320 * KIB
"""asyncio fills this buffer with zeros. uvloop doesn't, so there it is only address space."""
_CONNECTIONS_PER_TLS_HANDSHAKE = 4
_PROCESS = 80 * MIB
_SUBPROCESS = 80 * MIB
_GRPC = 32 * MIB
_GRPC_STACKS = 160 * MIB
_LOG_PART = 32
_LOG_COPIES = 3.5
"""The log may reach 2.25 times its size in the server, and 1.25 times in the subprocess."""
_BUFFER_PART = 8
# Under a cap, the costs are those of a ticket or a waiter for one key of 128 bytes.
_USUAL_PROCESS = 38 * MIB
_USUAL_HELD_KEY = 576
_USUAL_WAITER_IN_PYTHON = 900
_USUAL_WAITER_COMPILED = 256
_USUAL_IN_SNAPSHOTS = 1_200
"""What a data directory adds to each, because copying a table makes several copies of the file."""
_USUAL_LOG_COPIES = 2.25
_USUAL_REPLAYED_KEY = 2_500
"""A held key in both processes, while the subprocess makes a snapshot."""


class Costs(NamedTuple):
    """What a server needs at worst, in bytes."""

    base: int
    """The process with an empty table and an empty log."""
    each: Mapping[str, int]
    """The cost of one item, for each of the derived limits."""

    def of(self, limits: Mapping[str, int]) -> int:
        """Return the cost of reaching these limits."""
        return sum(self.each[name] * limit for name, limit in limits.items())


def costs_of(settings: Settings, *, counts_address_space: bool) -> Costs:
    """Return the worst-case costs of a server with these settings."""
    # A leader's limits also apply to its followers, which may have the other table.
    is_compiled = settings.cluster is None and _uses_compiled_table(settings)
    each = dict(_COMPILED_TABLE if is_compiled else _PYTHON_TABLE)
    base = _PROCESS
    if settings.data_dir is not None:
        # The snapshot subprocess builds a second table.
        each = {name: 2 * each[name] + _SNAPSHOT_COPIES * _IN_SNAPSHOT[name] for name in each}
        base += _SUBPROCESS
    if settings.admin_listen:
        base += _GRPC
        if counts_address_space:
            base += _GRPC_STACKS
    each["connections"] = _CONNECTION
    if settings.tls is not None:
        has_uvloop = settings.loop != "asyncio" and find_spec("uvloop") is not None
        tls = _TLS
        if counts_address_space or not has_uvloop:
            tls += _TLS_READ_BUFFER
        # The limit on handshakes applies twice: to those of TLS, and to those of the protocol.
        each["connections"] += tls + 2 * tls // _CONNECTIONS_PER_TLS_HANDSHAKE
    return Costs(base, each)


def _uses_compiled_table(settings: Settings) -> bool:
    if settings.engine == "python":
        return False
    try:
        library()
    except ImportError:
        return False
    return True


def with_max_memory(given: Given, settings: Settings, size: int | None) -> Settings:
    """Lower the limits that the user didn't set until they fit into `size` bytes.

    If `size` is None, use the system's cap. Raise SettingsError if `size` is too small for any
    limits.
    """
    if size is None:
        cap = memory_caps.lowest()
        return settings if cap is None else _within_cap(given, settings, cap)
    counts_address_space = bool(memory_caps.of_process())
    costs = costs_of(settings, counts_address_space=counts_address_space)
    is_on_disk = settings.data_dir is not None
    least = LEAST_ON_DISK if is_on_disk else LEAST_IN_MEMORY
    if counts_address_space and settings.admin_listen:
        least += _GRPC_STACKS
    if size < least:
        mode = " with a data directory" if is_on_disk else ""
        advice = "; raise it, or set --data-dir off" if is_on_disk and not settings.cluster else ""
        raise SettingsError(
            f"{given.called('max-memory')} must be at least {show_size(least)}"
            f"{mode} (got {shown(given.text('max-memory'))},"
            f" which is {show_size(size)}){advice}"
        )
    log_bytes = size // _LOG_PART if is_on_disk else 0
    budget = size - costs.base - int(_LOG_COPIES * log_bytes)
    buffered_bytes = budget // _BUFFER_PART
    budget -= buffered_bytes
    chosen = {
        field: getattr(settings.limits, field)
        for name, field in DERIVED.items()
        if given.source(name) != "default"
    }
    left = budget - costs.of(chosen)
    warnings = settings.warnings
    # The limits that the user didn't set must keep an eighth of the budget.
    left_min = budget // 8 if len(chosen) < len(DERIVED) else 0
    if left >= left_min:
        derived = _share(left, costs, [field for field in _WEIGHTS if field not in chosen])
    else:
        derived = _share(budget, costs, list(_WEIGHTS))
        high = [
            f"{given.called(name)} {chosen[field]}"
            for name, field in DERIVED.items()
            if chosen.get(field, 0) > derived[field]
        ]
        warnings += (
            f"{' and '.join(high)} could need more memory than {given.called('max-memory')}"
            f" {show_size(size)} allows; lower {'them' if len(high) > 1 else 'it'}, or raise"
            f" {given.called('max-memory')}",
        )
    found = derived | chosen
    connections = found["connections"]
    handshakes = settings.limits.handshakes
    if handshakes is None and settings.tls is not None:
        handshakes = max(connections // _CONNECTIONS_PER_TLS_HANDSHAKE, min(connections, 16))
    limits = replace(
        settings.limits,
        connections=connections,
        waiters=found["waiters"],
        held_keys=found["held_keys"],
        handshakes=handshakes,
    )
    plan = MemoryPlan(size, buffered_bytes, log_bytes, costs.each["connections"])
    return replace(settings, limits=limits, memory=plan, warnings=warnings)


def _share(budget: int, costs: Costs, fields: list[str]) -> dict[str, int]:
    """Divide `budget` among these limits. One that reaches its default passes the rest on."""
    defaults = {field: getattr(Limits(), field) for field in fields}
    weights = sum(_WEIGHTS[field] for field in fields)
    limits = {}
    for field in sorted(fields, key=lambda f: defaults[f] * costs.each[f] / _WEIGHTS[f]):
        limit = min(budget * _WEIGHTS[field] // weights // costs.each[field], defaults[field])
        budget -= limit * costs.each[field]
        weights -= _WEIGHTS[field]
        limits[field] = _rounded_down(limit)
    return limits


def _rounded_down(limit: int) -> int:
    """Return a limit of at least 1 with two significant digits, which is easier to read."""
    step: int = 10 ** max(len(str(limit)) - 2, 0)
    return max(limit // step * step, 1)


def _within_cap(given: Given, settings: Settings, cap: Cap) -> Settings:
    """Lower the limits on held keys and waiters that the user didn't set, and warn of that."""
    third = _table_bytes(settings, cap) // 3
    in_snapshots = 0 if settings.data_dir is None else _USUAL_IN_SNAPSHOTS
    is_compiled = settings.cluster is None and _uses_compiled_table(settings)
    waiter = _USUAL_WAITER_COMPILED if is_compiled else _USUAL_WAITER_IN_PYTHON
    fitting = {
        "max-held-keys": 2 * third // (_USUAL_HELD_KEY + in_snapshots),
        "max-waiters": third // (waiter + in_snapshots),
    }
    lowered = {
        name: _rounded_down(limit)
        for name, limit in fitting.items()
        if given.source(name) == "default" and limit < getattr(settings.limits, DERIVED[name])
    }
    # The cost of a held key is that of two exclusive ones in the compiled table.
    weight = fitting["max-held-keys"] * (2 if is_compiled and settings.data_dir is None else 1)
    weight = max(weight, _weight_of_set_limits(given, settings.limits))
    settings = replace(settings, limits=replace(settings.limits, weight=weight))
    if not lowered:
        return settings
    flags = " and ".join(f"--{name} to {limit}" for name, limit in lowered.items())
    warning = f"{cap.source} allows only {show_size(cap.size)}, so the server lowers {flags}"
    changes: dict[str, Any] = {DERIVED[name]: limit for name, limit in lowered.items()}
    limits = replace(settings.limits, **changes)
    return replace(settings, limits=limits, warnings=(*settings.warnings, warning))


def _weight_of_set_limits(given: Given, limits: Limits) -> int:
    """Return the weight that admits as much as the limits that the user has set."""
    weights = {
        "max-held-keys": SHARED_TICKET_WEIGHT * limits.held_keys,
        "max-waiters": WAITING_SET_WEIGHT * limits.waiters * 100 // SETS_PERCENT,
    }
    return sum(weight for name, weight in weights.items() if given.source(name) != "default")


def _table_bytes(settings: Settings, cap: Cap) -> int:
    """Return what a cap leaves for the lock table and its snapshots."""
    base = _PROCESS if cap.is_address_space else _USUAL_PROCESS
    if settings.admin_listen:
        base += _GRPC + (_GRPC_STACKS if cap.is_address_space else 0)
    if settings.data_dir is not None:
        base += int(_USUAL_LOG_COPIES * cap.size / _LOG_PART)
    return max(cap.size - base, cap.size // 4)


def snapshot_policy(settings: Settings) -> SnapshotPolicy:
    """Return a policy that keeps the log and the snapshots within the server's memory."""
    if settings.memory is not None:
        return SnapshotPolicy().within(settings.memory.log_bytes)
    cap = memory_caps.lowest()
    if cap is None:
        return SnapshotPolicy()
    # During a replay, the waiters may take three fifths.
    for_keys = _table_bytes(settings, cap) * 2 // 5 - _USUAL_PROCESS
    policy = SnapshotPolicy(doubled_weight_max=max(for_keys // _USUAL_REPLAYED_KEY, 0))
    return policy.within(cap.size // _LOG_PART)


def cap_warning(settings: Settings, caps: list[Cap]) -> str:
    """Return a warning if the server could need more memory than `caps` allow, or ""."""
    if not caps:
        return ""
    cap = min(caps)
    if settings.memory is not None:
        needed = settings.memory.size
        problem = f"--max-memory is {show_size(needed)}"
    else:
        limits = settings.limits
        costs = costs_of(settings, counts_address_space=cap.is_address_space)
        needed = costs.base + costs.of({field: getattr(limits, field) for field in _WEIGHTS})
        needed += limits.connections * limits.unsent_bytes
        unit = GIB if needed > GIB else MIB
        problem = f"clients could make the server use {show_size(-(-needed // unit) * unit)}"
    if needed <= cap.size:
        return ""
    allowed = show_size(cap.size)
    least = LEAST_IN_MEMORY if settings.data_dir is None else LEAST_ON_DISK
    advice = f"set --max-memory {allowed}"
    if cap.size < least:
        advice = f"allow at least {show_size(least)}, and set --max-memory to the same size"
    return f"{problem}, but {cap.source} allows only {allowed}; {advice}"
