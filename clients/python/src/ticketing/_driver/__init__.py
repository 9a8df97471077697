"""Runs the core: on the program's event loop (`loop`), or on a thread of its own (`thread`).

`base` is what both drivers share. The blocking client's callers reach its thread through `runner`.
"""
