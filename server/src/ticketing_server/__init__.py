"""The Ticketing lock server."""

__version__ = "1.2.0"
