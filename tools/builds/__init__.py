"""Installs and builds what the checks need."""
