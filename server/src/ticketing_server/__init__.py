"""The Ticketing lock server."""

__version__ = "1.3.0"
