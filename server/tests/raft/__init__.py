"""Tests of the Raft core.

"Raft §5.3" cites the extended version of *In Search of an Understandable Consensus Algorithm*.
docs/internals/README.md lists the rules in which this core departs from it.
"""
