"""The payloads of NOOP and empty BATCH entries, and the limits on a BATCH. See spec/FORMATS.md.

`table.batches` encodes the other BATCH entries.
"""

from typing import NamedTuple

from ticketing_server.protocol import formats_gen as formats
from ticketing_server.protocol.limits import TABLE_VERSION as TABLE_VERSION
from ticketing_server.protocol.limits import Limits, Term

REQUESTS_MAX = 4096
"""If this many requests are queued for the log, the leader stops reading from clients."""
BYTES_MAX = 256 * 1024
"""The leader stops reading from clients once this many bytes of requests are queued.

This is also a soft limit on the size of a log entry.
"""
TICK = b""
"""The payload of an empty BATCH entry. Such an entry only advances the table's clock."""

_NOOP = formats.NOOP_HEAD
_U32_MAX, _U64_MAX = (1 << 32) - 1, (1 << 64) - 1


class Noop(NamedTuple):
    """The payload of a NOOP, the first entry in each term."""

    term: Term
    table_version: int


def encode_noop(
    limits: Limits, failover_grace_ms: int, token_floor: int, version: int = TABLE_VERSION
) -> bytes:
    """Encode a NOOP payload, which contains every setting that affects the lock table."""
    return _NOOP.pack(
        version,
        failover_grace_ms,
        limits.waiters_per_key,
        limits.waiters,
        limits.held_keys,
        limits.max_lease_ms,
        limits.reattach_grace_ms,
        min(max(token_floor, 0), _U64_MAX),
    )


def decode_noop(payload: bytes, number: int) -> Noop:
    """Decode the NOOP payload for term `number`, raising `ValueError` if it is invalid."""
    if len(payload) != _NOOP.size:
        raise ValueError(f"a NOOP must have {_NOOP.size} bytes (got {len(payload)})")
    version, grace_ms, per_key, waiters, held_keys, lease_ms, reattach_ms, floor = _NOOP.unpack(
        payload
    )
    if grace_ms > _U32_MAX:
        raise ValueError(f"the failover grace must be at most {_U32_MAX} ms (got {grace_ms})")
    limits = Limits(
        waiters_per_key=per_key,
        waiters=waiters,
        held_keys=held_keys,
        max_lease_ms=lease_ms,
        reattach_grace_ms=reattach_ms,
    )
    return Noop(Term(number, limits, grace_ms, floor, version), version)
