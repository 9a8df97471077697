"""Searches every order of events in small clusters of the real Python Raft core.

- `models`: the clusters, and the bounds that keep each search finite.
- `host`: one core with its disk, and the events that can happen to it.
- `fields`: how each field of the core is simplified, so that equal situations compare equal.
- `moves`: remembers what a host does, so that a million states need few calls of the core.
- `checks`: the guarantees.
- `explore`: the breadth-first search.
- `words`: describes a trace.

`server/sim/README.md` says what the search leaves out.
"""
