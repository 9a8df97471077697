"""Fails the system calls of a real node one by one, and checks what the node does about it.

`life` scripts the node's life, `cases` picks the calls from a recording of that life, `trial` runs
one case, and `rules` judges it. docs/internals/README.md says how to run it.
"""
