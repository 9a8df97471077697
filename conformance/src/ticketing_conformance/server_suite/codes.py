"""Protocol codes and limits.

This module is handwritten so that the tests don't depend on generated code.
"""

from ticketing_conformance.time_scale import TIME_SCALE

BAD_FRAME = 1
LEASE_TOO_LONG = 2
AUTH_FAILED = 3
BAD_VERSION = 4
HANDSHAKE_TIMEOUT = 5
TOO_MANY_CONNECTIONS = 6
TAKEN_OVER = 7
SLOW_READER = 8
IDLE_TIMEOUT = 9
NOT_SERVING = 10
FORBIDDEN = 11

LEASE_OVER = 1
RELEASED_BY_OPERATOR = 2
RELEASED_BY_OTHER_CLIENT = 3

LEASE_MS_MAX = 0xFFFFFFFE
KEY_BYTES_MAX = 128
SHARED = 0xFFFF

LATE_MS = 2_000 * TIME_SCALE
"""How late the server's timers may fire on a busy machine. They must never fire early."""
