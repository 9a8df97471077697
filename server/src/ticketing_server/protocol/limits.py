"""Dispatcher limits and grace periods, as plain numbers.

They live here rather than in `settings` so that I/O-free modules can import them. Their allowed
ranges are defined in `settings`.
"""

from dataclasses import dataclass

from ticketing_server.protocol import constants_gen as constants

TABLE_VERSION = 2
"""The latest version of the lock table's rules that this code supports."""
SHARING_VERSION = 2
"""The table version that adds limits, inspect requests, labels and key prefixes."""


@dataclass(frozen=True, slots=True)
class Limits:
    """The limits and grace periods that a server enforces."""

    connections: int = constants.LIMIT_CONNECTIONS_DEFAULT
    """The maximum number of connected clients.

    Additional clients get a `too_many_connections` error.
    """
    waiters_per_key: int = constants.LIMIT_WAITERS_PER_KEY_DEFAULT
    """The maximum number of waiters per key.

    Beyond this, acquire requests get an `overloaded` reply.
    """
    waiters: int = constants.LIMIT_WAITERS_DEFAULT
    """The maximum number of waiters across all queues.

    Beyond this, acquire requests get an `overloaded` reply.
    """
    held_keys: int = constants.LIMIT_HELD_KEYS_DEFAULT
    """The maximum number of keys that can be held at once.

    Beyond this, acquire requests get an `overloaded` reply.
    """
    unsent_bytes: int = constants.LIMIT_UNSENT_BYTES_DEFAULT
    """The maximum amount of unsent output per connection.

    Above this limit, the server stops reading from the connection until the unsent output drops to
    a quarter of the limit.
    """
    max_lease_ms: int = constants.LIMIT_MAX_LEASE_MS_DEFAULT
    """The longest lease that a client can request.

    Longer leases are rejected with a `lease_too_long` error.
    """
    keepalive_s: int = constants.KEEPALIVE_S_STANDALONE
    """The ping interval for idle clients, advertised in the welcome frame.

    The server closes any connection that is silent for three intervals.
    """
    reattach_grace_ms: int = constants.REATTACH_GRACE_MS
    """How long a waiter keeps its place in the queue after its client disconnects."""
    restart_grace_ms: int = 0
    """How long the server waits after startup before it grants any tickets.

    The delay allows any leases from before the restart to expire.
    """
    handshakes: int | None = None
    """The maximum number of pending handshakes, or None to allow as many as `connections`.

    If there are too many of them, the server picks one at random and closes it.
    """
    slow_hold_ms: int = 1_000
    """How long a ticket may be held before it is logged for making others wait.

    With 0, neither such tickets nor waiters that give up are logged.
    """
    long_held_keys: tuple[str, ...] = ("*leader",)
    """Patterns for the keys that are meant to be held for a long time. Only reports use them."""
    weight: int | None = None
    """The limit on `Table.weight`. Only the system's cap on memory sets it."""

    @property
    def handshakes_max(self) -> int:
        """The limit on pending handshakes that is in force."""
        return self.handshakes or self.connections


@dataclass(frozen=True, slots=True)
class Term:
    """The limits and grace periods that a new leader sets for its term."""

    number: int
    """The term number, which increases with each term. Always 0 in memory mode."""
    limits: Limits
    failover_grace_ms: int = constants.FAILOVER_GRACE_MS
    """How long clients have to reconnect after a failover.

    During this time, waiters keep their priority and no leases expire.
    """
    token_floor: int = 0
    """The lowest token that can be granted from now on.

    Values of `TOKEN_FLOOR_END` or above are ignored, because only a faulty clock could produce
    them.
    """
    table_version: int = 1
    """The version of the lock table's rules. A table ignores a version below its own."""


TOKEN_FLOOR_END = 1 << 63
