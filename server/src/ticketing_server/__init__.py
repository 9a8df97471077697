"""The Ticketing lock server."""

__version__ = "0.7.0"
