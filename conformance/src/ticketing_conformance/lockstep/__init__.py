"""Runs the cores of all clients on the same traces, and compares them (see LOCKSTEP.md)."""
