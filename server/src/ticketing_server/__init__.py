"""The Ticketing lock server."""

__version__ = "1.1.0"
