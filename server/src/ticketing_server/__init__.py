"""The Ticketing lock server."""

__version__ = "1.0.0"
