"""Writes the files that follow from the settings, the spec and `deploy/`."""
