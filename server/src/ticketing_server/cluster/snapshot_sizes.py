"""The most that each item of a lock table adds to a snapshot."""

KEY_BYTES = 200
"""For a held key or a shared ticket."""
COST_BYTES = 1_000
"""For a unit of `Table.copy_cost`: five keys, a connection, or a waiter for one key."""
WAITING_SET_BYTES = 2_150
