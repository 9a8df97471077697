"""Tests of a node's data directory.

spec/FORMATS.md has the rules, under "The data directory" and "The log". It also defines a segment,
a group, a mark and the spare. If damage "is refused", the store doesn't open the directory.
"""
