"""Replaces secrets and certificates while the server runs."""
